// A small web application that keeps its files in S3. Each function returns what a page can learn of the outcome.

function show(element, url, event, result) {
  return new Promise((resolve) => {
    element.addEventListener(event, () => resolve(result()));
    element.addEventListener("error", () => resolve("refused"));
    element.src = url;
    document.body.append(element);
  });
}

function picture(url, properties = {}) {
  const image = Object.assign(new Image(), properties);
  return show(image, url, "load", () => image.naturalWidth);
}

function script(url, properties = {}) {
  return show(Object.assign(document.createElement("script"), properties), url, "load", () => "loaded");
}

// Seek to the last second, and play it.
function film(url) {
  const video = Object.assign(document.createElement("video"), { muted: true, preload: "metadata" });
  video.onloadedmetadata = () => (video.currentTime = video.duration - 1);
  video.onseeked = () => Object.assign(video, { playbackRate: 8 }).play();
  return show(video, url, "ended", () => [video.videoWidth, video.played.start(0), video.currentTime]);
}

async function send(url, options = {}) {
  try {
    const response = await fetch(url, options);
    return { status: response.status, etag: response.headers.get("ETag"), text: await response.text() };
  } catch {
    return "refused";
  }
}

function post({ url, fields }, content) {
  const body = new FormData();
  Object.entries(fields).forEach(([name, value]) => body.append(name, value));
  body.append("file", new File([content], "notes.txt"));
  return send(url, { method: "POST", body });
}

async function uploadInParts(partUrls, sizes, completionUrl) {
  const parts = await Promise.all(
    partUrls.map((url, index) => send(url, { method: "PUT", body: new Blob([new Uint8Array(sizes[index])]) })),
  );
  const list = parts.map(({ etag }, index) => `<Part><PartNumber>${index + 1}</PartNumber><ETag>${etag}</ETag></Part>`);
  return send(completionUrl, {
    method: "POST",
    body: `<CompleteMultipartUpload>${list.join("")}</CompleteMultipartUpload>`,
  });
}

// The test loads `sdk` first.
function uploadWithSdk(endpoint, key, target, size) {
  const credentials = { accessKeyId: key.AccessKeyId, secretAccessKey: key.SecretAccessKey, sessionToken: key.SessionToken };
  const client = new sdk.S3Client({ endpoint, region: "us-east-1", forcePathStyle: true, credentials });
  const upload = new sdk.Upload({ client, params: { ...target, Body: new File([new Uint8Array(size)], "photo") } });
  return upload.done().then(
    () => "uploaded",
    (error) => error.name,
  );
}

function drawing(type) {
  const canvas = Object.assign(document.createElement("canvas"), { width: 16, height: 16 });
  canvas.getContext("2d", { alpha: false }).fillRect(0, 0, 8, 8);
  return canvas.toDataURL(type, 0.5).split(",")[1];
}
