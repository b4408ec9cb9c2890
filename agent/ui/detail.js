'use strict';
/* One run (#run/ID), worker (#worker/ID) or job (#job/NAME) above the lists; uses app.js. */

const TEXT_MAX = 64 * 1024;
let settled = ''; /* the place whose answers do not change any more */

function chosen() {
  const [kind, name] = location.hash.slice(1).split('/');
  try {
    return { kind, name: name ? decodeURIComponent(name) : '' };
  } catch (e) { /* cut or mistyped */
    return { kind: '', name: '' };
  }
}

function chosenJob() {
  const { kind, name } = chosen();
  $('of-job').textContent = kind === 'job' ? ' of ' + name : '';
  return kind === 'job' ? '&job=' + encodeURIComponent(name) : '';
}

/* [name, text or node]: those without a value are left out. */
function facts(list) {
  $('facts').replaceChildren(...list.filter(([, value]) => value).map(([name, value]) => {
    const div = element('div');
    const dd = element('dd');
    dd.append(value);
    div.append(element('dt', name), dd);
    return div;
  }));
}

function words(list) {
  return (list || []).map((w) => /^[\w%+,./:=@-]+$/.test(w) ? w
    : "'" + w.replaceAll("'", "'\\''") + "'").join(' ');
}

function runFacts(run) {
  const used = run.resources || {};
  const limits = run.limits || {};
  const [state, tint] = runState(run);
  facts([
    ['state', element('span', state, tint)],
    ['why', run.detail],
    ['job', run.job ? jobLink(run.job) : ''],
    ['image', run.image],
    ['command', words(run.command)],
    ['node', (run.node || '–') + ', attempt ' + run.attempt + ', by ' + run.trigger],
    ['worker', run.worker ? workerLink(run.worker.id) : ''],
    ['created', new Date(run.created_at).toLocaleString()],
    ['time', 'queued ' + seconds(run.queue_seconds) + ', set up ' + seconds(run.start_seconds) +
      ', ran ' + seconds(run.run_seconds)],
    ['used', run.resources ? 'CPU ' + seconds(used.cpu_seconds) + ', memory ' +
      bytes(used.memory_peak_bytes) + ', read ' + bytes(used.io_read_bytes) + ', written ' +
      bytes(used.io_write_bytes) : ''],
    ['limits', 'memory ' + bytes(limits.memory_bytes) + ', time ' + seconds(limits.timeout_seconds)],
    ['files', runFiles(run)],
  ]);
}

function workerWait(worker) {
  return !worker ? '' : worker.idle ? ', worker idle' : ', worker in ' + seconds(worker.wait_seconds);
}

function candidates(placement) {
  const list = placement.candidates || [];
  $('placement').hidden = list.length === 0;
  rows('candidates', list, (c) => {
    const learned = c.learned || {};
    return [
      [c.node + (c.node === placement.node ? ' *' : ''), c.node === placement.node ? 'good' : ''],
      c.verdict + workerWait(c.worker), seconds(c.score), seconds(c.wait_seconds), seconds(c.cold_seconds),
      seconds(learned.seconds), learned.class_runs === undefined ? '–' : Math.round(learned.class_runs),
    ];
  });
}

/* These fetch, and return what puts it on the page; that says whether it can still change. */
async function showRun(id) {
  const path = '/v1/runs/' + encodeURIComponent(id);
  const [run, placement, log] = await Promise.all([
    get(path), get(path + '/placement'), ask(path + '/logs?stream=both&tail=200'),
  ]);
  const text = (await log.text()).slice(-TEXT_MAX);
  return () => {
    runFacts(run);
    candidates(placement);
    $('text').textContent = text || 'nothing written';
    return run.ended_at !== null;
  };
}

async function showWorker(id) {
  const path = '/v1/workers/' + encodeURIComponent(id);
  const [w, log] = await Promise.all([get(path), ask(path + '/logs')]);
  const text = (await log.text()).slice(-TEXT_MAX);
  return () => {
    facts([
      ['state', element('span', w.state + (w.reason ? ' (' + w.reason + ')' : ''), TINT[w.state])],
      ['why', w.detail],
      ['job', jobLink(w.job)],
      ['key', w.key],
      ['node', w.node],
      ['started', new Date(w.started_at).toLocaleString() + ', init ' + seconds(w.init_seconds)],
      ['runs', String(w.runs)],
      ['busy with', w.run ? link('#run/' + encodeURIComponent(w.run), w.run) : ''],
      ['used', 'memory ' + bytes(w.memory_bytes) + ' of ' + bytes(w.memory_limit_bytes) +
        ', CPU between runs ' + seconds(w.idle_cpu_seconds)],
    ]);
    $('placement').hidden = true;
    $('text').textContent = text || 'nothing written outside its runs';
    return w.state === 'ended';
  };
}

async function showJob(name) {
  const path = '/v1/jobs/' + encodeURIComponent(name);
  const [job, list] = await Promise.all([
    get(path), get('/v1/triggers?job=' + encodeURIComponent(name)),
  ]);
  const next = (list.triggers || []).flatMap((t) => t.next || []).map((n) => n.at).sort()[0];
  return () => {
    facts([
      ['revision', job.revision + ', ' + ago(job.updated_at)],
      ['next by schedule', next ? new Date(next).toLocaleString() : ''],
      ['file', link(path, 'document')],
    ]);
    $('placement').hidden = true;
    $('text').textContent = JSON.stringify(job, null, 2);
    return false;
  };
}

async function showDetail() {
  const { kind, name } = chosen();
  const place = location.hash;
  const show = { run: showRun, worker: showWorker, job: showJob }[kind];
  $('detail').hidden = !show || !name;
  if (!show || !name || place === settled) {
    return;
  }
  $('h-detail').textContent = kind + ' ' + name;
  try {
    const fill = await show(name);
    if (location.hash === place) { /* nobody went on meanwhile */
      settled = fill() ? place : '';
    }
  } catch (e) {
    if (e instanceof NeedsToken) {
      throw e;
    }
    facts([['no answer', e.message]]);
    $('placement').hidden = true;
    $('text').textContent = '';
  }
}

addEventListener('hashchange', async () => {
  settled = '';
  await refresh();
  if (!$('detail').hidden) {
    $('detail').scrollIntoView({ block: 'nearest' });
  }
});
