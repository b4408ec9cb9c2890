// A run's log. It follows at its end and stays where the reader has scrolled to.
import {$, app, h, lines, selected} from './kit.js';

const KEPT = 5000;
const atEnd = box => box.scrollHeight - box.scrollTop - box.clientHeight < 24;

// The node begins each line with its time.
function line(text) {
	const cut = text.indexOf(' '), row = document.createElement('div'), at = document.createElement('span');
	at.append(`${new Date(text.slice(0, cut)).toTimeString().slice(0, 8)}${text.slice(19, 23)}  `);
	row.append(at, text.slice(cut + 1, 10000).replace(/\x1b\[[\d;]*m|\r$/g, '').replaceAll('\r', '\n'));
	return row;
}

// A stream that was closed goes on at the time of its last line and skips what came then.
async function read(path, signal) {
	const box = $('#log'), pre = box.firstChild;
	let skip = pre.same;
	await lines(`${path}&follow=true&times=true&${pre.last ? `since=${pre.last}` : `tail=${KEPT}`}`,
		{signal}, (whole, rest) => {
			const follows = atEnd(box), wasEmpty = !pre.firstElementChild, rows = [];
			for (const text of whole) {
				const at = text.slice(0, text.indexOf(' '));
				if (skip > 0 && (at < pre.last || at === pre.last && skip--)) continue;
				pre.same = at === pre.last ? pre.same + 1 : 1;
				pre.last = at;
				rows.push(text);
			}
			pre.rest?.remove();
			pre.append(...rows.slice(-KEPT).map(line), pre.rest = rest.includes(' ') ? line(rest) : new Text());
			const kept = selected(pre) || !follows ? 4 * KEPT : KEPT;
			for (let n = pre.childElementCount - kept; n > 0; n--) pre.firstChild.remove();
			box.unseen = follows ? 0 : (box.unseen ?? 0) + rows.length;
			if (follows) box.scrollTop = box.scrollHeight;
			if (!follows || wasEmpty) app.draw();
		});
	pre.complete = true;
	app.draw();
}

// Gives the log's box, and what stands above it. `end` is the node's own last line.
export default function (path, live, end) {
	const box = $('#log'), pre = box?.firstChild.props.key === path ? box.firstChild : null;
	const unseen = pre && box.unseen, isEmpty = pre && !pre.firstElementChild;
	// The log of an ended run is known to be empty only when all of it has been read.
	const note = isEmpty && (pre.complete ? 'The log is empty.' : live && 'Nothing has been written yet.');
	app.stream = [path, signal => read(path, signal)];
	return [h('.log', {id: 'log', key: path, tabindex: 0, role: 'region', 'aria-label': 'Log',
		onscroll: ({target}) => target.unseen && atEnd(target) && (target.unseen = 0, app.draw())},
	h('pre', {own: true, key: path}), note && h('p.quiet', note), end && h('p.bad', end)),
	unseen ? h('button.plain', {onclick: () => box.scrollTop = box.scrollHeight},
		`Go to the end, ${unseen} new lines`) : live && 'Following the end'];
}
