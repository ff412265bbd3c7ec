// A constructed npm registry with one release of codex, and a webhook that appends each page to /run/pages.
// The download stalls until /run/download exists.
import fs from "node:fs";
import http from "node:http";

const name = "@openai/codex";
const release = { name, version: "9.9.0", bin: { codex: "codex" }, dist: { tarball: "http://127.0.0.1:8998/codex.tgz" } };

http
    .createServer((request, response) => {
        if (request.url === "/page") {
            request.on("data", (chunk) => fs.appendFileSync("/run/pages", chunk));
            request.on("end", () => fs.appendFile("/run/pages", "\n", () => response.end()));
        } else if (request.url !== "/codex.tgz") {
            response.end(JSON.stringify({ name, versions: { [release.version]: release } }));
        } else if (fs.existsSync("/run/download")) {
            response.end(fs.readFileSync("/run/codex.tgz"));
        }
    })
    .listen(8998, "127.0.0.1");
