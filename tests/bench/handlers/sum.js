// The benchmark's handler for AWS's Node.js client.
exports.handler = async ({ v }) => ({ sum: v.reduce((a, b) => a + b, 0) });
