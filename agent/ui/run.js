// One run, or one batch.
import {$, action, among, axis, bytes, capital, choice, clock, copy, count, curve, enc, facts, FAILED, failed,
	fate, get, h, hasRight, icon, jobLink, KINDS, kindsOf, link, list, mark, maybe, meter, more, nameOf, nodeLink, note,
	now, of, openRun, outcome, query, save, searchField, section, send, short, since, span, spoken, table, time, title,
	took, without} from './kit.js';
import {findFailedAttempt, showDescription, showLogEnd} from './failure.js';
import {queueButton} from './problems.js';
import {pathOf, retry, runsTable} from './runs.js';
import {changeAndRun, readPayloadText} from './submit.js';
import log, {binaryLogs} from './log.js';
import pipeline from './pipeline.js';
import why from './why.js';

const quoted = word => /^[\w%+,./:=@-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;

const deleteButton = run => action('delete', 'Delete', {right: 'apply',
	ask: `Delete this ${run.batch?.counts ? 'batch and its runs' : 'run'} for good, with log, output, payload and files?`,
	async run() {
		await send(`runs/${run.id}`, undefined, 'DELETE');
		location.replace(`#/runs${query({job: run.job})}`);
	}});

function head(run, below, button) {
	const {cause = {}} = run, n = run.batch?.counts && among(run.batch.counts, 'queued,running');
	return title(`${nameOf(run)} ${fate(run)}`, [below, ' Set off by ',
		cause.run ? link(`runs/${cause.run}`, cause.job || 'a run')
		: cause.token ?? list([KINDS[run.trigger], isNaN(cause.trigger) && cause.trigger]), '.'],
	[copy('Copy link', location.href), button, run.ended_at && deleteButton(run), !run.ended_at
		? action('cancel', 'Cancel', {right: 'submit', key: 'c', busy: 'Cancelling',
			ask: `Cancel ${n ? count(n, 'run') : 'this run'} of ${nameOf(run)}?`, run: () => send(`${pathOf(run)}/cancel`)})
		: run.state !== 'succeeded' ? retry(run, {kind: 'main', key: 'r'})
		: !run.batch?.counts && action('again', 'Run again',
			{right: 'submit', run: () => send(`runs/${run.id}/again/current`).then(openRun)})],
	[link('runs', 'Runs'), ' / ', run.job && [jobLink(run.job), ' / '], h('code', run.id)]);
}

function cause(run, a, good, job) {
	const field = {oom: 'memory', timeout: 'timeout'}[a.reason];
	return h('.cause', h('p', `${capital(a.detail ?? `it ${fate(a)}`)}. `, good && [
		link(`runs/${good.id}`, `Revision ${good.revision}`), ` needed ${list([span(good.run_seconds),
			bytes(good.resources?.memory_peak_bytes)])} and last succeeded at `, time(good.ended_at), '.']),
	field && run.job && note(h('code', `"${field}"`), ' in its ', link(`jobs/${enc(run.job)}?document=1`, 'document'),
		' sets the limit.', field === 'memory' && ' Without it the cluster gives a job what its runs need.'),
	showDescription(job));
}

// A run whose retry was cancelled shows the error that it was retried for.
function showEarlierFailure(run, job) {
	const a = run.state === 'cancelled' && findFailedAttempt(run);
	return a && h('.cause', h('p', `Attempt ${a.attempt} ${fate(a)}.`), showDescription(job),
		showLogEnd(run.id, run.ended_at));
}

function timeline(attempts, chosen, to) {
	return h('nav.attempts', {'aria-label': 'Attempts'}, attempts.map((a, i) => {
		const s = a.started_at && since(a.started_at) - (a.ended_at ? since(a.ended_at) : 0);
		const pause = i && a.started_at && since(attempts[i - 1].ended_at) - since(a.started_at);
		return [pause > 0 && h('small.pause', span(pause)), h('a', {href: `#/${to({attempt: a.attempt})}`,
			css: {'flex-grow': 1 + Math.log1p(Math.max(s, 0))}, 'aria-current': a.attempt === chosen && 'true'},
		list([`Attempt ${a.attempt}`, a.node]), h('i', failed(a) && icon(a.state)),
		h('span', {class: failed(a) && a.attempt === chosen ? 'bad' : 'quiet'}, list([outcome(a), span(s)])))];
	}));
}

function used(run, a, samples, length) {
	const last = samples.at(-1), all = a === run && run.resources || last || {}, limit = (a.limits ?? run.limits).memory_bytes;
	const rate = value => samples.map((s, i) => [s.t / length,
		Math.max(0, value(s) - (i && value(samples[i - 1]))) / (s.t - (i && samples[i - 1].t) || 1)]);
	const peak = a.memory_peak_bytes ?? all.memory_peak_bytes ?? last?.memory_bytes, oom = a.reason === 'oom' && 'bad';
	const one = (name, words, points, top = [], kind = '') =>
		[h('.pair', h('b', name), h('span', {class: kind || 'quiet'}, words)),
		samples[1] && points.every(p => p[1] >= 0) && curve(points, top, kind)];
	return section(a.ended_at ? 'Used' : 'Uses', peak == null && 'nothing is measured yet', '', peak != null && h('.used',
		one('Memory', `${bytes(peak)} of ${bytes(limit)}`, samples.map(s => [s.t / length, s.memory_bytes]),
			[[0, limit], [1, limit]], oom),
		one('Processor', list([span(a.cpu_seconds ?? all.cpu_seconds),
			all.delayed_us > Math.max(1e3, length * 1e4) && `waited ${span(all.delayed_us / 1e6)}`]), rate(s => s.cpu_seconds)),
		all.io_read_bytes != null && one('Disk', `${bytes(all.io_read_bytes)} read, ${bytes(all.io_write_bytes)} written`,
			rate(s => s.io_read_bytes + s.io_write_bytes)),
		samples[1] && [axis(['0 s', span(length)]), spoken('Memory and processor time so far', samples.slice(-20).map(s =>
			[`${short(s.t)} s`, bytes(s.memory_bytes), span(s.cpu_seconds)]))]));
}

// A file is only ever saved: a job's HTML must not open in the dashboard's origin.
function filesTable(run, {files = [], problem}, limit, to) {
	const all = files.filter(f => f.type !== 'directory'), path = `runs/${run.id}/files`;
	return (all[0] || problem) && section('Files', problem ?? count(all.length, 'file'), '',
		table('files', 'Name|>Size', all.slice(0, limit).map(f => [f.path, f.type === 'link' ? `${f.path} → ${f.target}`
			: save(f.path, `${path}/${f.path.split('/').map(enc).join('/')}?attempt=${run.attempt}`, f.path.split('/').pop()),
		bytes(f.size)])), all[limit] && more(to({files: limit + 100})));
}

async function batch(run) {
	const [b, page, graph, job] = await Promise.all([get(pathOf(run)),
		get(`runs?batch=${run.id}&state=${FAILED}&limit=20`), pipeline(run),
		run.job ? maybe(`jobs/${enc(run.job)}`, 4) : {}]);
	const {runs} = page, good = b.counts.succeeded / b.count, verb = b.paused ? 'resume' : 'pause';
	return () => [head(run, run.ended_at ? ['It ended at ', time(run.ended_at, 8), '.']
		: `${list([`${b.counts.running} running`, `${b.counts.queued} waiting`, job.queue_paused ? 'its job is paused'
			: b.paused ? 'paused' : b.remaining_seconds && `about ${span(b.remaining_seconds)} to go`])}.`,
	run.ended_at ? save('Save the output', `${pathOf(run)}/output`, `${nameOf(run)}-${run.id.slice(-4)}.out`)
		: job.queue_paused ? queueButton(job) : action('hold', capital(verb),
			{right: 'submit', busy: 'Telling its node', run: () => send(`${pathOf(run)}/${verb}`)})),
	runs[0] && h('.cause', h('p', link(`runs/${runs[0].id}`, 'Its newest failed run'), ` ${fate(runs[0])}.`),
		showDescription(job), showLogEnd(runs[0].id, runs[0].ended_at)),
	h('.meter.tall', mark('', good), mark('bad', among(b.counts, FAILED) / b.count, good)), graph(),
	section('Failures', runs[0] ? `the newest ${of(runs.length, among(b.counts, FAILED))}` : 'none',
		link(`runs?batch=${run.id}`, 'Its runs and their logs'), without(page), runsTable(runs))];
}

// Scrolls to the log, once for each visit of an address that asks for it.
let revealed;
addEventListener('hashchange', () => revealed = false);
function revealLog() {
	if (!revealed) $('#log')?.scrollIntoView({block: 'nearest'});
	revealed = true;
}

const TEXT_TYPE = /^text\/|json|xml|yaml|javascript|csv|charset=/i;

// Says why the log shows only stderr unless the user chooses a stream; gives nothing if it shows both.
function explainStderr({output_type: type}, pathOfBoth) {
	if (type && !TEXT_TYPE.test(type)) return `Stdout is ${type}, so only stderr is shown. `;
	return binaryLogs.has(pathOfBoth) && 'The log has binary data, so only stderr is shown. ';
}

const linkLabels = ({labels}) => Object.entries(labels).map(pair => pair.join('='))
	.map((label, i) => [i > 0 && ', ', link(`runs${query({label})}`, label)]);

export default async function (id, q) {
	const path = `runs/${enc(id)}`, run = await get(path);
	if (run.batch?.counts) return batch(run);
	const attempts = run.attempts ?? [run], last = !q.attempt || +q.attempt === run.attempt;
	const a = !last && attempts.find(x => x.attempt === +q.attempt) || run, age = a.ended_at ? 30 : 0;
	const which = `?attempt=${a.attempt}`;
	const [graph, placement, {samples = []}, {nodes}, {runs: [good] = []}, job, payload] = await Promise.all([
		pipeline(run), maybe(`${path}/placement${which}`, age),
		a.started_at ? maybe(`${path}/samples${which}`, age) : {}, maybe('nodes', 30),
		failed(run) && run.job ? maybe(`runs?job=${enc(run.job)}&state=succeeded&limit=1`, 30) : {},
		run.job ? maybe(`jobs/${enc(run.job)}`, 30) : {}, hasRight('submit') && readPayloadText(run)]);
	const files = a === run && run.files_count ? await get(`${path}/files${which}`, 300).catch(e => ({problem: e.message}))
		: {};
	const there = placement.candidates?.find(c => c.node === a.node)?.learned, usual = there?.runs > 0 && there.seconds;
	const to = change => path + query({...q, ...change}), live = run.state === 'running';
	const file = (label, part, end) => save(label, `${path}/${part}`, `${run.job || 'run'}-${run.id.slice(-4)}.${end}`);
	return () => {
		const whyStderr = !q.stream && explainStderr(job, `${path}/logs${which}&stream=both`);
		const stream = q.stream ?? (whyStderr ? 'stderr' : 'both');
		const [box, follows, found] = log(`${path}/logs${which}&stream=${enc(stream)}`, !a.ended_at,
			failed(a) && capital(outcome(a)), q.find);
		const search = h('.in-log', searchField('Search the log', q.find, find => to({find})),
			h('span.quiet', {role: 'status'}, found));
		const s = took(run), p = run.progress;
		if (q.show === 'log') requestAnimationFrame(revealLog);
		return [head(run, run.ended_at ? ['At ', time(run.ended_at, 8), run.node && [' on ', nodeLink(run.node)],
			s != null && `, after ${span(s)}`, run.attempt > 1 && `, in attempt ${run.attempt}`, '.']
			: live ? ['On ', nodeLink(run.node), ` for ${span(s)}.`, usual && ` It is expected to take ${span(usual)}.`]
			: ['Since ', time(run.queued_at, 8), run.retry_at && [', until ', time(run.retry_at, 8)], '.'],
		job.name && !run.debug && action('change', 'Change and run', {right: 'submit', run: () => changeAndRun(run, job)})),
		failed(a) ? cause(run, a, good, job) : a === run && showEarlierFailure(run, job),
		attempts[1] && timeline(attempts, a.attempt, to),
		live && (p || usual) && h('section', meter(p ? p.percent / 100 : s / usual, 'tall'),
			axis([p ? `${p.percent} % ${p.text}` : '',
				usual > s && `ends at about ${clock(now() + (usual - s) * 1000, 8)}`])),
		graph(), h('.two.uneven', section('Log', h('span.tabs', ['both', 'stderr', 'stdout'].map(name =>
			choice(to({stream: name}), name === stream, name))),
				[follows, file('Save', `logs${which}&stream=${enc(stream)}`, 'log')], search, box,
				whyStderr && note(whyStderr, a.output_bytes && file('Save the output', `output${which}`, 'out'))),
		used(run, a, samples, Math.max(samples.at(-1)?.t ?? 0, !a.ended_at && usual))),
		payload && section('Payload', run.cause?.content_type, copy('Copy', payload),
			h('pre.log.payload', {tabindex: 0}, payload)),
		filesTable(run, files, +q.files || 20, to), why(placement, kindsOf(nodes)),
		facts('facts', {Revision: a.revision, Image: a.image,
			Command: a.command?.[0] && h('code', a.command.map(quoted).join(' ')),
			Payload: run.payload_bytes && file(bytes(run.payload_bytes), 'payload', 'in'),
			Output: a.output_bytes && file(bytes(a.output_bytes), `output${which}`, 'out'),
			Files: a.files_count && file(`${bytes(run.files_bytes)} as tar`, `files.tar?attempt=${run.attempt}`, 'tar'),
			'Accepted by': run.entry_node, Waited: span(a.queue_seconds), 'Started in': span(a.start_seconds),
			'Time limit': a.limits?.timeout_seconds && span(a.limits.timeout_seconds), Network: a.limits?.network,
			Worker: a.worker && link(`workers/${a.worker.id}`, `its run ${a.worker.run}`),
			Batch: run.batch && link(`runs/${run.batch.id}`, `line ${run.batch.index}`), Devices: a.devices?.join(' '),
			Caches: a.caches, Labels: Object.keys(run.labels)[0] && linkLabels(run)})];
	};
}
