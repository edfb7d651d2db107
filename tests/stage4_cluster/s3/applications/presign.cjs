// Presigns uploads with one SDK, and prints their URLs as JSON. test_presigned_uploads.py runs it.
const { createHash } = require("node:crypto");

const [sdk, accessKeyId, secretAccessKey, ...endpoints] = process.argv.slice(2);
const credentials = { accessKeyId, secretAccessKey };
const region = "us-east-1";
const Bucket = "uploads";
const described = {
  ContentType: "image/png",
  Metadata: { owner: "anna b" },
  Tagging: "kind=avatar&size=2",
  ACL: "private",
};
const hold = { ObjectLockLegalHoldStatus: "ON", ContentMD5: createHash("md5").update("picture").digest("base64") };

function amazon2(endpoint, Key, input, signatureVersion) {
  const S3 = require("aws-sdk/clients/s3");
  const s3 = new S3({ ...credentials, endpoint, region, signatureVersion, s3ForcePathStyle: true });
  return s3.getSignedUrlPromise("putObject", { Bucket, Key, ...input });
}

function amazon3(endpoint, Key, input) {
  const { PutObjectCommand, S3Client } = require("@aws-sdk/client-s3");
  const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");
  const s3 = new S3Client({ credentials, endpoint, region, forcePathStyle: true });
  return getSignedUrl(s3, new PutObjectCommand({ Bucket, Key, ...input }));
}

function minio(endpoint, key) {
  const { hostname, port } = new URL(endpoint);
  const keys = { accessKey: accessKeyId, secretKey: secretAccessKey };
  const client = new (require("minio").Client)({ endPoint: hostname, port: Number(port), useSSL: false, region, ...keys });
  return client.presignedUrl("PUT", Bucket, key, 600, {
    "Content-Type": described.ContentType,
    "x-amz-meta-owner": described.Metadata.owner,
    "x-amz-tagging": described.Tagging,
    "x-amz-acl": described.ACL,
  });
}

function bun(endpoint, key) {
  const s3 = new Bun.S3Client({ ...credentials, endpoint, bucket: Bucket });
  return s3.presign(key, { method: "PUT", type: described.ContentType, acl: described.ACL });
}

const CASES = {
  "aws-sdk": {
    "2-v2": (endpoint, key) => amazon2(endpoint, key, described, "s3"),
    "2-v4": (endpoint, key) => amazon2(endpoint, key, described, "v4"),
    "2-body": (endpoint, key) => amazon2(endpoint, key, { ...described, Body: "picture" }, "v4"),
    "2-hold": (endpoint, key) => amazon2(endpoint, key, { ...described, ...hold }, "v4"),
  },
  "@aws-sdk/s3-request-presigner": { 3: (endpoint, key) => amazon3(endpoint, key, described) },
  minio: { minio },
  bun: { bun },
};

const urlsOf = async ([key, presign]) => [key, await Promise.all(endpoints.map((endpoint) => presign(endpoint, key)))];
Promise.all(Object.entries(CASES[sdk]).map(urlsOf)).then((urls) => console.log(JSON.stringify(Object.fromEntries(urls))));
