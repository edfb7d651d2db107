// Uses Amazon's SDK for JavaScript with its defaults. test_s3_recipes.py runs it.
const assert = require("node:assert/strict");
const { randomBytes } = require("node:crypto");
const fs = require("node:fs");
const { Readable } = require("node:stream");
const sdk = require("@aws-sdk/client-s3");
const { Upload } = require("@aws-sdk/lib-storage");
const { createPresignedPost } = require("@aws-sdk/s3-presigned-post");
const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");

const { S3Client } = sdk;
process.env.AWS_REGION = process.env.AWS_DEFAULT_REGION;
const s3 =
// RECIPE

const Bucket = "site";
const large = randomBytes(11 << 20);
const command = (name, input) => new sdk[`${name}Command`]({ Bucket, ...input });
const send = (name, input) => s3.send(command(name, input));
const presigned = async (name, input, options) => fetch(await getSignedUrl(s3, command(name, input)), options);
const read = async (Key) => Buffer.from(await (await send("GetObject", { Key })).Body.transformToByteArray());
const tagsOf = async (Key) => (await send("GetObjectTagging", { Key })).TagSet;

async function puts() {
  await send("PutObject", { Key: "a b+ü", Body: "text", Tagging: "a=1", Metadata: { by: "anna" } });
  assert.equal(String(await read("a b+ü")), "text");
  fs.writeFileSync("large", large);
  await send("PutObject", { Key: "stream", Body: fs.createReadStream("large") });
  assert(large.equals(await read("stream")));
  await new Upload({ client: s3, params: { Bucket, Key: "parts", Body: Readable.from([large]), Tagging: "b=2" } }).done();
  assert(large.equals(await read("parts")));
  assert.deepEqual(await tagsOf("parts"), [{ Key: "b", Value: "2" }]);
  await assert.rejects(read("missing"), { name: "NoSuchKey" });
}

async function tags() {
  await send("CopyObject", { Key: "copy", CopySource: encodeURIComponent("site/a b+ü") });
  assert.deepEqual(await tagsOf("copy"), [{ Key: "a", Value: "1" }]);
  const TagSet = [{ Key: "c d", Value: "é" }];
  await new Upload({ client: s3, params: { Bucket, Key: "tagged", Body: "text" }, tags: TagSet }).done();
  assert.deepEqual(await tagsOf("tagged"), TagSet);
  await send("DeleteObjectTagging", { Key: "tagged" });
  assert.deepEqual(await tagsOf("tagged"), []);
  await send("PutBucketTagging", { Tagging: { TagSet } });
  assert.deepEqual((await send("GetBucketTagging")).TagSet, TagSet);
}

async function urls() {
  const Key = "by url", put = { method: "PUT", body: "text" };
  assert.equal((await presigned("PutObject", { Key, ACL: "private", Metadata: { by: "anna" } }, put)).status, 200);
  const response = await presigned("GetObject", { Key });
  assert.deepEqual([await response.text(), response.headers.get("x-amz-meta-by")], ["text", "anna"]);
  const { UploadId } = await send("CreateMultipartUpload", { Key });
  const ETag = (await presigned("UploadPart", { Key, UploadId, PartNumber: 1 }, { ...put, body: "part" })).headers.get("etag");
  await send("CompleteMultipartUpload", { Key, UploadId, MultipartUpload: { Parts: [{ PartNumber: 1, ETag }] } });
  assert.equal(String(await read(Key)), "part");
}

async function forms() {
  const Conditions = [["content-length-range", 1, large.length]], Fields = { "Content-Type": "image/png" };
  const { url, fields } = await createPresignedPost(s3, { Bucket, Key: "up/${filename}", Conditions, Fields });
  for (const [content, status] of [[large, 204], ["", 400]]) {
    const body = new FormData();
    Object.entries(fields).forEach((field) => body.append(...field));
    body.append("file", new Blob([content]), "Zoë.png");
    assert.equal((await fetch(url, { method: "POST", body })).status, status);
  }
  assert(large.equals(await read("up/Zoë.png")));
}

async function main() {
  await send("CreateBucket");
  for (const step of [puts, tags, urls, forms]) await step();
  const Objects = (await send("ListObjectsV2")).Contents.map(({ Key }) => ({ Key }));
  await send("DeleteObjects", { Delete: { Objects } });
  await send("DeleteBucket");
  console.log("done");
}

main();
