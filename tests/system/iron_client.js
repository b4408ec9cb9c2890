// npm's iron_worker through its list of calls, each at another node than the one before.
// Arguments: the client's directory, the id of the code "echo", the nodes' ports.
const assert = require('assert');
const { promisify } = require('util');

const [directory, code, ...ports] = process.argv.slice(2);
const { Client } = require(directory);
// Everything is said here, so that no file or variable can send a request anywhere else.
const clients = ports.map((port) => new Client({
  host: '127.0.0.1', port: Number(port), scheme: 'https', protocol: 'https',
  token: process.env.IRON_TOKEN, project_id: process.env.IRON_PROJECT_ID,
}));
let turn = 0;

function call(name, ...args) {
  const client = clients[turn++ % clients.length];
  return promisify(client[name]).call(client, ...args);
}

// What one node was told, the others know a moment later. The test that starts this has the limit.
async function until(what) {
  for (;;) {
    const value = await what();
    if (value) return value;
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

const ended = (id) => call('tasksWaitFor', id, { sleep: 0.05, tries: 100000 });
const listed = (filter) => call('tasksList', { code_name: 'echo', ...filter });

async function codes() {
  assert.deepEqual((await call('codesList', {})).map((c) => c.name), ['echo']);
  assert.equal((await call('codesGet', code)).rev, 1);
  assert.deepEqual((await call('codesRevisions', code, {})).map((r) => r.code_id), [code]);
}

async function tasks() {
  const { id } = await call('tasksCreate', 'echo', 'echo out; echo err >&2', { priority: 1 });
  assert.equal((await ended(id)).status, 'complete');
  assert.deepEqual((await call('tasksWaitForLog', id, {})).split('\n').sort(), ['', 'err', 'out']);
  assert.equal(await call('tasksStdout', id), 'out\n');
  assert.equal(await call('tasksRun', 'echo', 'echo ä', {}), 'ä\n');
  const again = (await call('tasksRetry', id, 0)).tasks[0].id;
  assert.equal((await ended(again)).priority, 1);

  const later = { codeName: 'echo', payload: { n: 1 }, options: { delay: 3600 } };
  const first = await call('tasksCreateBulk', [later, later, later]);
  await call('tasksCreateBulk', [later]);
  assert.equal((await call('tasksGet', first.id)).payload, '{"n":1}');
  await assert.rejects(call('tasksLog', first.id), /Log not found/);
  assert.equal((await call('tasksCancel', first.id)).msg, 'Cancelled');
  assert.equal((await call('tasksGet', first.id)).status, 'cancelled');

  const long = await call('tasksCreate', 'echo', 'sleep 86398', { cluster: 'far' });
  await until(async () => (await call('tasksGet', long.id)).status === 'running');
  for (let percent = 1; percent <= clients.length; percent++) {
    const said = await call('tasksSetProgress', long.id, { percent, msg: 'on' });
    assert.equal(said.msg, 'Progress set');
  }
  await until(async () => (await call('tasksGet', long.id)).percent === clients.length);
  await until(async () => {
    const done = await call('tasksCancelAll', code).catch(() => ({})); // a node may be slow
    return done.msg === 'Cancelled';
  });
  await until(async () => (await listed({ cancelled: 1 })).length === 5);
  await until(async () => (await listed({ per_page: 3, page: 2 })).some((t) => t.id === id));
}

async function schedules() {
  const { id } = await call('schedulesCreate', 'echo', 'true', { run_every: 3600 });
  const everywhere = async (holds) => {
    const all = await Promise.all(clients.map(() => call('schedulesList', {})));
    return all.every((list) => list.length === 1 && holds(list[0]));
  };
  await until(() => everywhere((s) => s.run_count === 1));
  assert.equal((await call('schedulesGet', id)).status, 'scheduled');
  await until(async () => (await listed({})).filter((t) => t.schedule_id === id).length === 1);
  assert.equal((await call('schedulesCancel', id)).msg, 'Cancelled');
  await until(() => everywhere((s) => s.status === 'cancelled'));
}

async function clusters() {
  await until(async () => (await call('clustersList', {})).clusters.length === 2);
  await until(async () => {
    const { cluster } = await call('clustersGet', 'default');
    return cluster.machines.length === clients.length;
  });
  assert.equal((await call('clustersStats', 'default')).cluster.ewma, 0);
  await assert.rejects(call('clustersCreate', 'new', 1, 1, {}), /cluster=NAME/);
}

(async () => {
  for (const part of [codes, tasks, schedules, clusters]) {
    await part();
    console.log(part.name);
  }
  assert.equal((await call('codesDelete', code)).msg, 'Deleted');
  console.log('deleted');
})().catch((error) => {
  console.error(error);
  process.exit(1);
});
