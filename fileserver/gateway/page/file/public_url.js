/** The permanent URL of a file that everybody may download. */

import { bucketOf, isBucket } from "../buckets/requests.js";
import { isSafeInUrl } from "../files/paths.js";

/** Return the URL of a file that the user has just read, or null if it isn't public. */
export async function publicUrl(page, path, signal = null) {
  const { servers, users } = page;
  if (!isSafeInUrl(path) || !(await isPublic(page, path, signal))) return null;
  const encoded = path.split("/").map(encodeURIComponent).join("/");
  const endpoint = path.includes("/") && (await users.s3Settings(signal)).endpoint;
  return endpoint ? `${endpoint.replace(/\/$/, "")}/${encoded}` : servers.url(`files/${encoded}`).href;
}

async function isPublic({ buckets, rights }, path, signal) {
  if (rights.isSignedOut) return true;
  const bucket = bucketOf(path);
  if (!isBucket(bucket)) return false;
  try {
    const { prefixes, files } = (await buckets.details(bucket, signal)).public_paths;
    return files.includes(path) || prefixes.some((prefix) => path.startsWith(prefix));
  } catch (error) {
    if (error.status !== 403) throw error;
    return true; // The user has no permission in this bucket, so only its policy can have let them read the file.
  }
}
