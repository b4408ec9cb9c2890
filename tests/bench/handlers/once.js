// The benchmark's handler as a plain program: the payload is stdin, and the answer stdout.
const { v } = JSON.parse(require("fs").readFileSync(0, "utf8"));
process.stdout.write(JSON.stringify({ sum: v.reduce((a, b) => a + b, 0) }));
