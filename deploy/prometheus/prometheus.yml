# For three servers from `init` and `join`. List each as its --host was given, since its certificate has that name. Put
# quintet.rules.yml and a copy of a server's /var/lib/quintet/ca.pem next to this file.
#
# The rules expect the job name "quintet". Give each further cluster a job of its own whose name begins with that, such
# as "quintet-standby": within one job, a healthy cluster hides the other's outage.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - quintet.rules.yml

scrape_configs:
  - job_name: quintet
    # For a cluster without TLS, remove these two lines.
    scheme: https
    tls_config: {ca_file: ca.pem}
    # From a public address or through a proxy, sign in as any user:
    # basic_auth: {username: prometheus, password_file: quintet.token}
    static_configs:
      - targets: ["10.0.0.1:8180", "10.0.0.2:8180", "10.0.0.3:8180"]
