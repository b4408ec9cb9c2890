// Handlers for AWS's Node.js client. They follow the orders that orders.py describes.
const { spawnSync } = require("child_process");

const kept = [];
let count = 0;
let last = null;

function follow(orders) {
    for (let n = 0; n < (orders.lines ?? 0); n++)
        process[orders.to ?? "stdout"].write(`${orders.tag ?? "line"} ${n}\n`);
    if (orders.pause) spawnSync("sleep", ["86399"]);
    if (orders.sleep)
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, orders.sleep * 1e3);
    if (orders.allocate) kept.push(Buffer.alloc(orders.allocate * 2 ** 20, 1));
    if (orders.crash) process.kill(process.pid, "SIGSEGV");
    if ("exit" in orders) process.exit(orders.exit);
    if ("throw" in orders)
        throw Object.assign(new Error(orders.throw), { name: orders.type ?? "Error" });
}

console.log("init");
follow(JSON.parse(process.env.INIT ?? "{}"));

exports.handler = async (orders, context) => {
    const known = { count: ++count, last, n: orders.n };
    last = JSON.stringify(orders).slice(0, 200);
    follow(orders);
    if (orders.echo) return orders;
    const left = context.getRemainingTimeInMillis();
    return { ...known, id: context.awsRequestId, context, left };
};

// It writes the pieces of `stream`, and then follows the other orders.
exports.streaming = awslambda.streamifyResponse(async (orders, out) => {
    for (const piece of orders.stream) await new Promise((done) => out.write(piece, "utf8", done));
    follow(orders);
    out.end();
});
