// What is shown with a failure: the job's description, and the end of the run's log.
import {app, call, FAILED, get, h, note, token} from './kit.js';

const LINES = 5, LINE_MAX = 300, TAIL_MAX = 1 << 20, KEPT = 500, RETRY_MS = 30000;
const URL_IN_TEXT = /(https?:\/\/[^\s<>"]*[^\s<>".,:;!?')\]])/i;

export const showDescription = job => job?.description && h('p.description', job.description.trim()
	.split(URL_IN_TEXT).map((part, i) => i % 2 ? h('a', {href: part, target: '_blank', rel: 'noreferrer'}, part) : part));

// Is more than a third of the line control characters or invalid UTF-8? A text in Latin-1 has fewer.
export const isBinary = (line, least = 8) =>
	(line.match(/[^\t\r\n -~\xa0-\ufffc\ufffe\uffff]/g)?.length ?? 0) > Math.max(line.length / 3, least - 1);

// eslint-disable-next-line no-control-regex
export const dropColours = text => text.replace(/\x1b\[[\d;]*m/g, '');

async function readTail(id, stream) {
	const response = await call(`runs/${id}/logs?stream=${stream}&tail=${LINES}`, {signal: AbortSignal.timeout(15000)});
	const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
	let text = '';
	for (let part; !(part = await reader.read()).done;) {
		if ((text += part.value).length <= TAIL_MAX) continue;
		await reader.cancel();
		throw Object.assign(Error('its last lines are too long'), {status: 413});
	}
	return text;
}

// Gives the end of stderr or, if that is empty, of stdout. A batch gives that of its newest failed run.
async function readLogEnd(id) {
	let run = await get(`runs/${id}`);
	if (run.batch?.counts) [run] = (await get(`runs?batch=${id}&state=${FAILED}&limit=1`)).runs;
	const text = run?.log_bytes || run?.output_bytes ? await readTail(run.id, run.log_bytes ? 'stderr' : 'stdout') : '';
	const lines = isBinary(text) ? [] : dropColours(text).trimEnd().split(/\r*\n/)
		.map(line => line.split('\r').pop()).map(line => line[LINE_MAX] ? `${line.slice(0, LINE_MAX)}…` : line);
	return lines.join('') ? h('pre.log-end', lines.join('\n')) : run?.reason !== 'exit' && run?.detail && note(run.detail);
}

// Shows the end of a run's log once it has arrived. The node audits each read of a log, so the page reads it only once
// for each end of the run.
const logEnds = new Map();
export function showLogEnd(id, endedAt) {
	const key = `${token()} ${id} ${endedAt}`, old = logEnds.get(key);
	if (old?.until > Date.now()) return old.view;
	const entry = {until: Infinity, view: old?.view};
	if (logEnds.size >= KEPT) logEnds.clear();
	logEnds.set(key, entry);
	readLogEnd(id).catch(e => {
		if (!(e.status < 429)) entry.until = Date.now() + RETRY_MS;
		return note(`Its log cannot be read: ${e.message}`);
	}).then(view => (entry.view = view, app.draw()));
	return entry.view;
}
