// Workers: their table on other pages, and the page of one.
import {action, bytes, call, count, enc, facts, get, h, jobLink, link, nodeLink, number, quiet, section,
	send, span, table, time, title} from './kit.js';

export const workersTable = all => all[0] && section('Workers', 'programs that stay for the next payload', '',
	table('workers', 'Worker of|State|Node|>Runs|>~Started in|>Memory', all.slice(0, 100).map(w => [w.id,
		link(`workers/${w.id}`, w.job), quiet(w.state), w.node, number(w.runs), span(w.init_seconds),
			bytes(w.memory_bytes)])));

const ENDS = {idle: 'it was idle for too long', room: 'its room was needed', max_runs: 'it had reached max_runs',
	revision: 'its job was changed', drain: 'its node was drained', asked: 'a user asked for that'};

// The node audits each read of a log, so the page reads it once a minute, and when the worker ends.
let kept;
function readLog(path, w) {
	const key = `${path} ${w.ended_at ?? Math.floor(Date.now() / 60000)}`;
	if (kept?.key !== key) kept = {key, text: call(`${path}/logs`).then(answer => answer.text(), () => '')};
	return kept.text;
}

export default async function (id) {
	const path = `workers/${enc(id)}`, w = await get(path), text = await readLog(path, w);
	const end = w.detail ?? ENDS[w.reason] ?? w.reason;
	return () => [title(`A worker of ${w.job} ${w.ended_at ? 'has' : 'is'} ${w.state}`,
		`It has had ${count(w.runs, 'run')}.${end ? ` Why it ends: ${end}.` : ''}`, !w.ended_at && action('end', 'End worker',
			{right: 'submit', busy: 'Ending', ask: 'End this worker when its run has ended?',
				run: () => send(path, null, 'DELETE')}),
		[jobLink(w.job), ' / ', h('code', w.id)]),
	section('Log', 'what it wrote outside its runs, read once a minute', '', h('pre.log', {tabindex: 0}, text.slice(-65536))),
	facts('facts', {Node: nodeLink(w.node), Started: time(w.started_at, 8), 'Ready after': span(w.init_seconds),
		Key: w.key,
		Memory: bytes(w.memory_bytes), 'Busy with': w.run && link(`runs/${w.run}`, `…${w.run.slice(-4)}`)})];
}
