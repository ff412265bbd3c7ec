// A small web service: node shop.js SETTINGS. It handles no errors, so every error message is Node.js's own.
const fs = require("node:fs");
const http = require("node:http");

const settings = JSON.parse(fs.readFileSync(process.argv[2], "utf8"));

function serve() {
    const server = http.createServer((request, response) => response.end("ok\n"));
    server.listen(settings.port, "127.0.0.1", () => console.log("ready"));
}

console.log("starting");
if (settings.backend) http.get(settings.backend, serve);
else serve();
