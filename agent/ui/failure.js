// What is shown with a failure: the job's description, and the end of the run's log.
import {app, cutMiddle, FAILED, failed, get, h, lines, note, token} from './kit.js';

const LINES = 5, LINES_READ = 200, LINE_MAX = 300, KEPT = 500, RETRY_MS = 30000;
// An address ends with a parenthesis only if it has the opening one too.
const URL_IN_TEXT = /(https?:\/\/[^\s<>"]*(?:[^\s<>".,:;!?')\]]|\)(?<=:\/\/\S*\([^\s()]*\))))/i;

export const showDescription = job => job?.description && h('p.description', job.description.trim()
	.split(URL_IN_TEXT).map((part, i) => i % 2 ? h('a', {href: part, target: '_blank', rel: 'noreferrer'}, part) : part));

// Is more than a third of the line control characters or invalid UTF-8? A text in Latin-1 has fewer.
export const isBinary = (line, least = 8) =>
	(line.match(/[^\t\r\n -~\xa0-\ufffc\ufffe\uffff]/g)?.length ?? 0) > Math.max(line.length / 3, least - 1);

// eslint-disable-next-line no-control-regex
export const dropColours = text => text.replace(/\x1b\[[\d;]*m/g, '');

// Gives the last lines of a stream that are not blank, each without the text that a carriage return has overwritten.
async function readTail({id, attempt}, stream) {
	const dropOverwritten = line => line.split('\r').findLast(Boolean) ?? '';
	let kept = [], last = [];
	await lines(`runs/${id}/logs?stream=${stream}&tail=${LINES_READ}&attempt=${attempt}`,
		{signal: AbortSignal.timeout(15000)}, (whole, rest) => {
			const clean = all => all.map(line => dropColours(dropOverwritten(line)).trimEnd()).filter(Boolean);
			kept = [...kept, ...clean(whole)].slice(-LINES);
			last = clean([rest]);
		});
	return [...kept, ...last].slice(-LINES);
}

// Gives the run if it has failed, or else the last of its attempts that did.
export const findFailedAttempt = run => failed(run) ? run : run.attempts?.findLast(failed);

// Gives the end of stderr or, if that is blank, of stdout. A batch gives that of its newest failed run.
async function readLogEnd(id) {
	let run = await get(`runs/${id}`);
	if (run.batch?.counts) [run] = (await get(`runs?batch=${id}&state=${FAILED}&limit=1`)).runs;
	if (!run) return undefined;
	const a = {id: run.id, ...findFailedAttempt(run) ?? run};
	// The record of an earlier attempt lacks the size of its log.
	let tail = a.log_bytes === 0 ? [] : await readTail(a, 'stderr');
	if (!tail[0] && a.output_bytes !== 0) tail = await readTail(a, 'stdout');
	const text = tail.map(line => cutMiddle(line, LINE_MAX, '…')).join('\n');
	return text && !isBinary(text) ? h('pre.log-end', text) : a.reason !== 'exit' && a.detail && note(a.detail);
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
