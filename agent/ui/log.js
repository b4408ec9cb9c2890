// A run's log. It follows at its end and stays where the reader has scrolled to.
import {$, app, count, cutMiddle, h, lines, selected} from './kit.js';
import {dropColours, isBinary} from './failure.js';

const KEPT = 5000;
const atEnd = box => box.scrollHeight - box.scrollTop - box.clientHeight < 24;

// The node begins each line with its time.
const readText = text => dropColours(text.slice(text.indexOf(' ') + 1)).replace(/\r$/, '').replaceAll('\r', '\n');
const markMatches = (text, pattern) => text.split(pattern).map((textContent, i) =>
	i % 2 ? Object.assign(document.createElement('mark'), {textContent}) : textContent);

function line(text, pattern) {
	const cut = text.indexOf(' '), row = document.createElement('div'), at = document.createElement('span');
	at.append(`${new Date(text.slice(0, cut)).toTimeString().slice(0, 8)}${text.slice(19, 23)}  `);
	row.append(at, ...markMatches(readText(cutMiddle(text, 10000)), pattern));
	return row;
}

// The paths of the logs in which binary data was seen.
export const binaryLogs = new Set();

// Gives the line, or a remark in place of binary data, or nothing if the line before was binary too. Binary data has
// line breaks by chance, so the short lines that follow it count as binary.
function hideBinary(text, path, state) {
	const own = readText(text), wasBinary = state.inBinary;
	state.inBinary = isBinary(own) || wasBinary && (own.length < 8 || /[\0\ufffd]/.test(own));
	if (!state.inBinary) return text;
	binaryLogs.add(path);
	return !wasBinary && `${text.slice(0, text.indexOf(' '))} (binary data)`;
}

// A stream that was closed goes on at the time of its last line and skips what came then.
// A search reads the whole log, and keeps the lines that have the text `find`.
async function read(path, find, signal) {
	const pattern = find ? RegExp(`(${find.replace(/[^\w\s]/g, '\\$&')})`, 'i') : undefined;
	const matches = text => !find || pattern.test(readText(text));
	const box = $('#log'), pre = box.firstChild;
	let skip = pre.same;
	await lines(`${path}&follow=true&times=true${pre.last ? `&since=${pre.last}` : find ? '' : `&tail=${KEPT}`}`,
		{signal}, (whole, rest) => {
			const follows = atEnd(box), wasEmpty = !pre.firstElementChild, wasBinary = binaryLogs.has(path), rows = [];
			const wasFull = pre.childElementCount >= KEPT;
			for (const text of whole) {
				const at = text.slice(0, text.indexOf(' '));
				if (skip > 0 && (at < pre.last || at === pre.last && skip--)) continue;
				pre.same = at === pre.last ? pre.same + 1 : 1;
				pre.last = at;
				const shown = hideBinary(text, path, pre);
				if (shown && matches(shown)) rows.push(shown);
			}
			const last = rest.includes(' ') && hideBinary(rest, path, {inBinary: pre.inBinary});
			pre.rest?.remove();
			pre.append(...rows.slice(-KEPT).map(text => line(text, pattern)),
				pre.rest = last && matches(last) ? line(last, pattern) : new Text());
			pre.found = (pre.found ?? 0) + rows.length;
			const kept = selected(pre) || !follows ? 4 * KEPT : KEPT;
			for (let n = pre.childElementCount - kept; n > 0; n--) pre.firstChild.remove();
			box.unseen = follows ? 0 : (box.unseen ?? 0) + rows.length;
			if (follows) box.scrollTop = box.scrollHeight;
			const hasFilled = !wasFull && pre.childElementCount >= KEPT;
			if (!follows || wasEmpty || hasFilled || binaryLogs.has(path) !== wasBinary) app.draw();
		});
	pre.complete = true;
	app.draw();
}

function countMatches(pre) {
	const n = (pre.found ?? 0) + (pre.rest?.firstChild ? 1 : 0), shown = pre.childElementCount;
	return `${count(n, 'line')} found${pre.complete ? '' : ' so far'}${
		shown < n ? `; these are the last ${count(shown, 'line')}` : ''}`;
}

// Gives the log's box, what stands above it, and the result of a search. `end` is the node's own last line.
export default function (path, live, end, find = '') {
	const key = `${path} ${find}`;
	const box = $('#log'), pre = box?.firstChild.props.key === key ? box.firstChild : null;
	const unseen = pre && box.unseen, isEmpty = pre && !pre.firstElementChild;
	// The log of an ended run is known to be empty only when all of it has been read.
	const note = isEmpty && !find && (pre.complete ? 'The log is empty.' : live && 'Nothing has been written yet.');
	app.stream = [key, signal => read(path, find, signal)];
	return [h('.log', {id: 'log', key, tabindex: 0, role: 'region', 'aria-label': 'Log',
		onscroll: ({target}) => target.unseen && atEnd(target) && (target.unseen = 0, app.draw())},
	h('pre', {own: true, key}), note && h('p.quiet', note), end && h('p.bad', end)),
	unseen ? h('button.plain', {onclick: () => box.scrollTop = box.scrollHeight},
		`Go to the end, ${unseen} new lines`) : live && 'Following the end', pre && (find ? countMatches(pre)
		: pre.childElementCount >= KEPT && 'Only its last lines are shown. Save gives all.')];
}
