// Uses the AssumeRoleProvider of MinIO's SDK for JavaScript.
const assert = require("node:assert");
const { text } = require("node:stream/consumers");
const { Client } = require("minio");
const { AssumeRoleProvider } = require("minio/dist/main/AssumeRoleProvider.js");

async function main({ env }) {
  const credentialsProvider = new AssumeRoleProvider({
    stsEndpoint: env.AWS_ENDPOINT_URL_STS,
    accessKey: env.AWS_ACCESS_KEY_ID,
    secretKey: env.AWS_SECRET_ACCESS_KEY,
    policy: env.POLICY,
  });
  const { hostname, port } = new URL(env.AWS_ENDPOINT_URL_S3);
  const s3 = new Client({ endPoint: hostname, port: Number(port), credentialsProvider, partSize: 5 << 20 });
  await s3.putObject("data", "job/small", "small");
  await s3.putObject("data", "job/large", Buffer.alloc(6 << 20));
  assert.equal(await text(await s3.getObject("data", "job/small")), "small");
  assert.equal(await (await fetch(await s3.presignedGetObject("data", "job/small"))).text(), "small");
  const listed = await s3.listObjectsV2("data", "job/").toArray();
  assert.deepEqual(listed.map((each) => each.name), ["job/large", "job/small"]);
  await assert.rejects(s3.putObject("data", "other", "no"), { code: "AccessDenied" });
}

main(process);
