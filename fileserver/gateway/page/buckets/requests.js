/** Requests about buckets. A bucket is given as its folder, such as "photos/". */

import { shownPath } from "../files/paths.js";
import { queryOf } from "../files/requests.js";

/** S3 lists no folder without a name, nor one with a character that XML forbids. */
const BUCKET = /^[^/\0-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]+\/$/;

/** Return whether a path is that of a bucket. */
export function isBucket(path) {
  return BUCKET.test(path);
}

/** Return the top-level folder of a path; empty for a file at the top level. */
export function bucketOf(path) {
  return path.slice(0, path.indexOf("/") + 1);
}

/** Return why S3 clients would refuse a name for a new bucket, or null. As in `is_valid_bucket_name`. */
export function whyInvalidBucketName(name) {
  if (name.includes("/")) return "A bucket's name can't contain a slash.";
  if (/^[.-]|[.-]$/.test(name)) return "A bucket's name can't start or end with a dot or a hyphen.";
  if (!/^[a-z0-9.-]{3,63}$/.test(name)) return "A bucket's name has 3 to 63 lower-case letters, digits, hyphens and dots.";
  if (/\.\.|\.-|-\./.test(name)) return "A bucket's name can't have a dot next to another dot or a hyphen.";
  return /^(\d+\.){3}\d+$/.test(name) ? "A bucket's name can't look like an IP address." : null;
}

/** Throw if one of some new paths would create a bucket that S3 clients refuse. Existing buckets stay usable. */
export async function refuseInvalidBuckets(files, paths) {
  for (const bucket of new Set(paths.map(bucketOf))) {
    const why = bucket && whyInvalidBucketName(nameOf(bucket));
    if (why && !(await files.exists(bucket))) throw new Error(`${shownPath(bucket)} would be a new bucket. ${why}`);
  }
}

/** Return a bucket's name in S3. */
export function nameOf(bucket) {
  return bucket.slice(0, -1);
}

export class Buckets {
  #servers;
  #files;

  constructor(servers, files) {
    this.#servers = servers;
    this.#files = files;
  }

  /** Return the `buckets`, those that are `emptied` of their files, and their `settings`; null if denied. */
  async list() {
    const { ok, body } = await this.#servers.request("buckets", { as: "json", accept: [401, 403, 404] });
    return ok ? body : null;
  }

  /** Return all that is known about a bucket's settings. */
  async details(bucket, signal = null) {
    return (await this.#servers.request(targetOf(bucket), { as: "json", signal })).body;
  }

  /** Return a bucket's `files`, `bytes`, `upload_bytes` and the `due_files` that would expire by midnight, if it `is_complete`. */
  async usage(bucket, { days = null, signal = null } = {}) {
    return (await this.#servers.request(targetOf(bucket, { usage: true, days }), { as: "json", signal })).body;
  }

  /** Create a bucket. */
  async create(bucket) {
    await this.#change("PUT", targetOf(bucket)).catch((error) => throwUnlessRepeated(error, 409));
  }

  /** Change one of `public`, `expiry_days` and `quota_bytes`. With an `etag`, only if the setting still has it. */
  async change(bucket, setting, etag = null) {
    const headers = { ...this.#files.clientName(), ...(etag && { "If-Match": etag }) };
    await this.#change("PATCH", targetOf(bucket, setting), { headers });
  }

  /** Delete a bucket, and return true. Return false if it isn't empty. */
  async remove(bucket) {
    try {
      return (await this.#change("DELETE", targetOf(bucket), { accept: [409] })).ok;
    } catch (error) {
      throwUnlessRepeated(error, 404);
      return true;
    }
  }

  #change(method, target, options = {}) {
    return this.#servers.request(target, { method, headers: this.#files.clientName(), ...options });
  }
}

/** Ignore the status with which a change is refused after its own earlier attempt, whose response was lost. */
function throwUnlessRepeated(error, status) {
  if (!(error.isInDoubt && error.status === status)) throw error;
}

function targetOf(bucket, parameters = {}) {
  const name = nameOf(bucket);
  // Browsers resolve these, so the request would go to another route.
  if (name === "." || name === "..") throw new Error(`A URL can't contain the name ${name}. Rename the bucket first.`);
  return `buckets/${encodeURIComponent(name)}${queryOf(parameters)}`;
}
