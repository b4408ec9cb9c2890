// The dialog "Run now", empty or filled from an earlier run.
import {$, app, bytes, call, enc, h, maybe, note, openRun, payloadDialog, query, quiet, send, span} from './kit.js';
import {isBinary} from './failure.js';
import {reason, runTime} from './why.js';

const TEXT_MAX = 64 * 1024;

const field = (id, name, hint, lines = []) => h('label', `${name} `, quiet(hint),
	h('textarea', {id, rows: 2, spellcheck: 'false'}, lines.join('\n')));
const readLines = id => $(`#${id}`).value.split('\n').filter(Boolean);

function readPairs(id) {
	const pairs = readLines(id).map(line => {
		const cut = line.indexOf('=');
		if (cut < 1) throw Error(`"${line}" is not NAME=value`);
		return [line.slice(0, cut), line.slice(cut + 1)];
	});
	return pairs[0] && Object.fromEntries(pairs);
}

// Gives the submit's query. An empty field is left out, because the token may not be allowed to set it.
function readOptions() {
	const args = readLines('args');
	const spec = JSON.stringify({args: args[0] && args, env: readPairs('env'), labels: readPairs('labels')});
	return query({spec: spec !== '{}' && spec});
}

// `filled` has what the fields begin with, a `remark`, and `submit`, which sends a typed payload to a path.
export async function runNow(name, filled = {}) {
	const {text, args, labels, remark, submit = send} = filled;
	let p;
	payloadDialog(`Run ${name}`, 'Run', payload =>
		(payload instanceof File ? sendFile : submit)(`jobs/${enc(name)}/runs${readOptions()}`, payload).then(openRun),
		() => {
			const c = p?.candidates?.find(x => x.node === p.node);
			return [field('args', 'Arguments', 'one on each line, added to the command', args),
				field('env', 'Variables', 'NAME=value on each line'),
				field('labels', 'Labels', 'NAME=value on each line', labels), remark && note(remark),
				p?.basis && h('p.command', h('span', p.node && [h('b', `Goes to ${p.node}`),
					c && runTime(c) > 0 && `, where a run of the usual size takes about ${span(runTime(c))}`, '. '],
				reason(p)))];
		}, text);
	p = await maybe(`jobs/${enc(name)}/placement`);
	app.draw();
}

const fetchPayload = async (run, signal) => (await call(`runs/${run.id}/payload`, {signal})).blob();

// Gives a run's payload if that is a small text, or else undefined. The node audits each read of a payload, so the
// last one is kept.
let kept;
export function readPayloadText(run) {
	if (!run.payload_bytes || run.payload_bytes > TEXT_MAX) return undefined;
	if (kept?.id !== run.id) {
		kept = {id: run.id, text: fetchPayload(run, AbortSignal.timeout(15000)).then(blob => blob.arrayBuffer())
			.then(data => new TextDecoder('utf-8', {fatal: true, ignoreBOM: true}).decode(data))
			.then(text => isBinary(text, 1) ? undefined : text, () => undefined)};
	}
	return kept.text;
}

// Gives the words that the run added to its document's command. Gives null if it replaced that command, if its record
// has only the command's beginning, or if a word cannot be written as a line.
function findArguments(run, {command: base = []}) {
	const command = run.command ?? [], args = command.slice(base.length);
	const isWhole = command.at(-1) !== '…' && base.every((word, i) => word === command[i]);
	return isWhole && args.every(word => /^[^\r\n]+$/.test(word)) ? args : null;
}

// A text field has only LF as its line end. This gives the text for the field, and a function that gives an edited text
// the byte order mark and the line ends of the stored one.
function prepareText(stored) {
	const bom = stored.startsWith('\ufeff') ? '\ufeff' : '', ends = [...new Set(stored.match(/\r\n?|\n/g))];
	return {text: stored.slice(bom.length).replace(/\r\n?/g, '\n'), isMixed: ends.length > 1,
		restore: edited => edited && bom + edited.replaceAll('\n', ends.length === 1 ? ends[0] : '\n')};
}

// Gives the header for a payload's file name, in the encoding of RFC 8187.
const encodeFileName = name => name && {'Content-Disposition':
	`attachment; filename*=UTF-8''${enc(name).replace(/['()*]/g, c => `%${c.charCodeAt(0).toString(16)}`)}`};
const sendFile = (path, file) => send(path, file, 'POST', undefined, encodeFileName(file.name));

// Opens "Run now" with the run's payload, and with the arguments and labels that its revision of the job does not have.
export async function changeAndRun(run, job) {
	const {revisions = []} = job.revision === run.revision ? {revisions: [job]}
		: await maybe(`jobs/${enc(job.name)}/revisions?after=${run.revision + 1}&limit=1`);
	const base = revisions.find(r => r.revision === run.revision) ?? job;
	const {text, isMixed, restore} = prepareText(await readPayloadText(run) ?? ''), args = findArguments(run, base);
	const labels = Object.entries(run.labels).filter(([k, v]) => base.labels?.[k] !== v && !k.startsWith('iron.'));
	const remark = [run.cause?.root && 'The new run is outside this pipeline, and does not continue it: Retry does.',
	run.payload_bytes && !text
		&& `The run's payload of ${bytes(run.payload_bytes)} is sent again, unless you give another.`,
	isMixed && 'The payload has mixed line ends. If you edit it, all of them become LF.',
	!args && 'Its arguments cannot be filled in.', 'Variables and limits that it was given are not copied.'];
	async function submit(path, payload) {
		return send(path, run.payload_bytes && payload === text ? await fetchPayload(run) : restore(payload), 'POST',
			run.cause?.content_type, encodeFileName(run.cause?.file_name));
	}
	return runNow(job.name, {text, args: args ?? [], labels: labels.map(pair => pair.join('=')),
		remark: remark.filter(Boolean).join(' '), submit});
}
