# An example for playbook.yml. Keep the variables that begin with vault_ in a file that ansible-vault has encrypted.
quintet:
  hosts: # One or three. The first also takes the nightly backup.
    10.0.0.1:
    10.0.0.2:
    10.0.0.3:
      # quintet_host: db3.internal # Set this if the servers reach a machine by another name than Ansible does.
  vars:
    quintet_admin_token: "{{ vault_admin_token }}"
    # quintet_options: --listen '*' # Further options for `init` and `join`; this one is for machines behind a NAT.
    # The playbook acts as the operator, so it can add machines despite `members restrict`.
    quintet_members_restricted: true # As in any new cluster. It keeps a stolen admin token from adding a machine.
    # quintet_port_443: s3 # Serves S3 on port 443 instead of 8380. With http, it replaces 8180.
    # Moving the port restarts one server at a time.
    quintet_buckets: [photos/, invoices/]
    quintet_users: # The options of `users set`.
      shop: --write photos/ --write invoices/
      reports: --read invoices/
    quintet_keys: # Leave out users who need no S3 key, such as anyone.
      shop: "{{ vault_shop_key }}"
      reports: "{{ vault_reports_key }}"
    quintet_removed_users: [] # List former users here. Dropping them from quintet_users doesn't remove them.
    quintet_rules: # The options of `keep`. To remove a rule, use --off --if-exists.
      invoices/: --days 90
    quintet_quotas: # The options of `quota`. To remove a quota, use --none.
      photos/: --bytes 100GiB
    quintet_backup: --into /backups/quintet --keep 30
