/** A bucket in memory with the few requests of S3 that a backup needs. It can refuse them, or stop answering. */

import { createHash } from "node:crypto";
import { createServer } from "node:http";
import { listen } from "./agent.js";

/** With these, an agent looks for credentials nowhere else. */
export const CREDENTIALS = {
  AWS_ACCESS_KEY_ID: "id",
  AWS_SECRET_ACCESS_KEY: "secret",
  AWS_EC2_METADATA_DISABLED: "true",
};

/** @param {string} name @param {unknown} content */
const tag = (name, content) => `<${name}>${content}</${name}>`;

export class Bucket {
  url = "";
  /** While set, requests get no answer, and their connections stay open. */
  hangs = false;
  /** While set, requests are denied, as after a change of the bucket's policy. */
  refuses = false;
  /** @type {Map<string, { bytes: Buffer, etag: string, time: Date }>} */
  #objects = new Map();

  /** @param {import("node:test").TestContext} test */
  static async start(test) {
    const bucket = new Bucket();
    const server = createServer(async (request, response) => {
      const body = Buffer.concat(await request.toArray().catch(() => []));
      if (bucket.hangs) return;
      const [status, content = "", headers = {}] = bucket.#answer(request, body);
      response.writeHead(status, { ...headers, "Content-Length": Buffer.byteLength(content) }).end(content);
    });
    bucket.url = `s3://bucket/prod?region=us-east-1&endpoint=http://127.0.0.1:${await listen(server, "127.0.0.1")}`;
    test.after(() => server.close().closeAllConnections());
    return bucket;
  }

  /** @param {import("node:http").IncomingMessage} request @param {Buffer} bytes @returns {[number, (Buffer | string)?, object?]} */
  #answer({ method, url = "", headers }, bytes) {
    if (this.refuses) return [403, tag("Error", tag("Code", "AccessDenied") + tag("Message", "Access Denied"))];
    const { pathname, searchParams } = new URL(url, "http://bucket");
    if (searchParams.has("list-type")) return [200, this.#list(searchParams)];
    const key = decodeURIComponent(pathname.slice("/bucket/".length));
    const object = this.#objects.get(key);
    if (method === "PUT") {
      if (headers["if-none-match"] ? object : (headers["if-match"] ?? object?.etag) !== object?.etag) return [412];
      const etag = `"${createHash("md5").update(bytes).digest("hex")}"`;
      this.#objects.set(key, { bytes, etag, time: new Date() });
      return [200, "", { ETag: etag }];
    }
    if (method === "DELETE") {
      this.#objects.delete(key);
      return [204];
    }
    if (!object) return [404, tag("Error", tag("Code", "NoSuchKey"))];
    return [200, object.bytes, { ETag: object.etag, "Last-Modified": object.time.toUTCString() }];
  }

  /** @param {URLSearchParams} query */
  #list(query) {
    const [prefix, after] = [query.get("prefix") ?? "", query.get("start-after") ?? ""];
    const found = [...this.#objects].filter(([key]) => key.startsWith(prefix) && key > after);
    const entries = found
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([key, { bytes, etag, time }]) => {
        const end = query.has("delimiter") ? key.indexOf("/", prefix.length) + 1 : 0;
        if (end) return tag("CommonPrefixes", tag("Prefix", key.slice(0, end)));
        const fields = { Key: key, Size: bytes.length, ETag: etag, LastModified: time.toISOString() };
        return tag(
          "Contents",
          Object.entries(fields)
            .map(([name, value]) => tag(name, value))
            .join(""),
        );
      });
    return tag("ListBucketResult", [...new Set(entries)].join(""));
  }
}
