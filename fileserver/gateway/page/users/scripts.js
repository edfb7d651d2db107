/** Shell commands to paste. Those that configure an S3 client with an `S3Access` also save the cluster's CA, if any. */

export const CA_FILE = "quintet-ca.pem";

export function awsScript({ endpoint, region, accessKey, key, ca }) {
  const variables = {
    AWS_ENDPOINT_URL: endpoint,
    AWS_DEFAULT_REGION: region,
    AWS_ACCESS_KEY_ID: accessKey,
    AWS_SECRET_ACCESS_KEY: key,
  };
  return exports(variables) + trust(ca, "AWS_CA_BUNDLE");
}

/** Return the commands that define the remote `quintet`. */
export function rcloneScript({ endpoint, region, accessKey, key, ca }) {
  const variables = {
    RCLONE_CONFIG_QUINTET_TYPE: "s3",
    RCLONE_CONFIG_QUINTET_PROVIDER: "Other",
    RCLONE_CONFIG_QUINTET_ENDPOINT: endpoint,
    RCLONE_CONFIG_QUINTET_REGION: region,
    RCLONE_CONFIG_QUINTET_ACCESS_KEY_ID: accessKey,
    RCLONE_CONFIG_QUINTET_SECRET_ACCESS_KEY: key,
  };
  // rclone 1.60 refuses to start if this variable is set, but the other programs in the same shell need it.
  const wrapper = 'rclone() { env -u AWS_CA_BUNDLE rclone "$@"; }\n';
  return `${wrapper}${exports(variables)}${trust(ca, "RCLONE_CA_CERT")}`;
}

/** Return the command with which the operator of a server's machine lets a user back in. */
export function tokenCommand(user) {
  return `sudo quintet-fs users token ${shellWord(user)}`;
}

function exports(variables) {
  return Object.entries(variables)
    .map(([name, value]) => `export ${name}=${shellWord(value)}\n`)
    .join("");
}

function trust(ca, variable) {
  if (ca === null) return "";
  return `export ${variable}="$PWD/${CA_FILE}"\ncat > "$${variable}" <<'END'\n${ca}END\n`;
}

/** Quote a text for a POSIX shell, if it needs that. */
export function shellWord(text) {
  return /^[\w@%+:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
