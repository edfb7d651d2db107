// Gets a key from Uppy's Companion, and uses it as a page would.
const assert = require("node:assert");
const { once } = require("node:events");
const { createRequire } = require("node:module");

const { env } = process;
const companionFile = require.resolve("@uppy/companion");
const requireDependency = createRequire(companionFile);
const sdk = requireDependency("@aws-sdk/client-s3");
const { getSignedUrl } = requireDependency("@aws-sdk/s3-request-presigner");
const place = { endpoint: env.AWS_ENDPOINT_URL_S3, region: "us-east-1", forcePathStyle: true };

async function keyFromCompanion() {
  const companion = await import(companionFile);
  const { app } = companion.app({
    s3: { ...place, bucket: "data", key: env.AWS_ACCESS_KEY_ID, secret: env.AWS_SECRET_ACCESS_KEY },
    server: { host: "127.0.0.1" },
    filePath: ".",
    secret: "for the test",
    corsOrigins: true,
    uploadUrls: [place.endpoint],
  });
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  const response = await fetch(`http://127.0.0.1:${server.address().port}/s3/sts`);
  assert.equal(response.status, 200);
  return (await response.json()).credentials;
}

async function main() {
  const key = await keyFromCompanion();
  const credentials = {
    accessKeyId: key.AccessKeyId,
    secretAccessKey: key.SecretAccessKey,
    sessionToken: key.SessionToken,
  };
  const s3 = new sdk.S3Client({ ...place, credentials, requestChecksumCalculation: "WHEN_REQUIRED" });

  async function put(command, body) {
    const response = await fetch(await getSignedUrl(s3, command), { method: "PUT", body });
    assert.equal(response.status, 200, await response.text());
    return response.headers.get("ETag");
  }

  await put(new sdk.PutObjectCommand({ Bucket: "data", Key: "uppy/whole" }), "whole");
  const target = { Bucket: "data", Key: "uppy/parts" };
  const { UploadId } = await s3.send(new sdk.CreateMultipartUploadCommand(target));
  const ETag = await put(new sdk.UploadPartCommand({ ...target, UploadId, PartNumber: 1 }), "parts");
  const MultipartUpload = { Parts: [{ PartNumber: 1, ETag }] };
  await s3.send(new sdk.CompleteMultipartUploadCommand({ ...target, UploadId, MultipartUpload }));
  await assert.rejects(s3.send(new sdk.GetObjectCommand(target)), { name: "AccessDenied" });
}

main().then(() => process.exit(0));
