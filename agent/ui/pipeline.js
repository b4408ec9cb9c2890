// The pipeline of a run as a graph: from left to right, and on a phone from the top down.
import {$, action, among, by, capital, count, FAILED, failed, get, groups, h, icon, isBestOn, kindsOf, learnAll,
	link, list, mark, maybe, nameOf, number, of, outcome, quiet, section, send, since, span, sum, took} from './kit.js';
import {retry} from './runs.js';

const HEIGHT = 96, GAP = 12, EDGE = 40, LANE = 4; // a box; between boxes; between ranks; an edge that passes a rank
const BATCHES_READ = 16; // further batches are shown without their nodes
const clamp = (least, x, most) => Math.floor(Math.max(least, Math.min(most, x)));
const STATES = {running: 'is running', cancelled: 'was cancelled'};

// Returns a vertex for each step, in ranks. A vertex comes after all those in its `from`. An edge over several ranks
// gets a vertex without a step in each, so that it never passes behind a box.
function rankSteps(steps) {
	const ranks = [], vertices = new Map();
	const add = v => ((ranks[v.rank] ??= []).push(v), v);
	const extend = (v, rank) => v.rank < rank ? extend(v.lane ??= add({rank: v.rank + 1, from: [v]}), rank) : v;
	const findSource = (step, job) => steps.find(s => s.job === job && s.run && s.run.id === step.run?.cause?.run)
		?? steps.findLast(s => s.job === job && s !== step);
	function visit(step) {
		if (!step || vertices.has(step)) return vertices.get(step);
		vertices.set(step, null); // ends a circle
		const from = (step.after ?? []).map(job => visit(findSource(step, job))).filter(Boolean);
		const rank = Math.max(-1, ...from.map(v => v.rank)) + 1;
		return vertices.set(step, add({step, rank, from: from.map(v => extend(v, rank - 1))})).get(step);
	}
	steps.forEach(visit);
	return ranks;
}

// Gives each vertex its `middle` across the flow, near those of its sources. Returns the breadth of the graph.
function placeVertices(ranks, size) {
	const room = v => (v.step ? size : LANE) + GAP;
	const wish = v => sum(v.from, f => f.middle * room(f)) / sum(v.from, room) || 0;
	const breadth = Math.max(...ranks.map(rank => sum(rank, room)));
	for (const rank of ranks) {
		let at = 0, rest = sum(rank, room);
		for (const same of groups(rank.sort(by(v => v.step?.job ?? '~')).sort(by(wish)), wish)) {
			at = Math.min(breadth - rest, Math.max(at, (wish(same[0]) || breadth / 2) - sum(same, room) / 2));
			for (const v of same) {
				v.middle = at + room(v) / 2;
				at += room(v);
				rest -= room(v);
			}
		}
	}
	return breadth;
}

// Gives a batch the nodes of its newest runs, the busiest first, and a run that failed.
async function loadItems(step) {
	const {id, batch, ended_at: ended} = step.run, path = `runs?batch=${id}&state=`;
	const [{runs = []}, bad, {paused}] = await Promise.all([
		ended ? maybe(`${path}succeeded,failed&limit=100`, 30) : maybe(`${path}running,succeeded&limit=100`, 3),
		among(batch.counts, FAILED) ? maybe(`${path}${FAILED}&limit=1`, 3) : {}, ended ? {} : maybe(`batches/${id}`, 3)]);
	step.nodes = groups(runs.filter(r => r.node), r => r.node).sort(by(g => -g.length)).map(g => g[0].node);
	step.isPaused = paused;
	step.failure = bad.runs?.[0];
}

function describeStep({run, state, detail, isPaused, after = []}, steps) {
	const all = run?.batch?.counts, bad = among(all, FAILED);
	const open = after.filter(job => !steps.some(s => s.job === job && s.run?.ended_at));
	if (!run) return state !== 'awaited' ? list([state, detail]) : open[0] ? `waits for ${list(open)}` : 'has yet to start';
	return !all ? outcome(run) : list([isPaused && `paused, ${number(all.queued)} waiting`,
		`${of(all.succeeded, run.batch.count)} done`, bad && `${number(bad)} failed`,
		all.running && `${number(all.running)} running`, state === 'cancelled' && state]);
}

function drawStep(step, css, {shown, steps, kinds, learned}) {
	const {run, state} = step, all = run?.batch?.counts, words = capital(describeStep(step, steps));
	if (!run) return h('li.absent', {css, title: words}, h('p', icon(state), h('b', step.job)), h('small', words));
	const nodes = all ? step.nodes ?? [] : [run.node], kind = kinds.find(k => k.nodes.some(n => n.name === nodes[0]));
	const best = isBestOn(learned.get(step.job), kind?.nodes.find(n => n.name === nodes[0]));
	const share = all ? all.succeeded / run.batch.count : state === 'running' && run.progress?.percent / 100;
	const seconds = all && run.started_at ? since(run.started_at) - (since(run.ended_at) || 0) : took(run);
	const place = nodes[0] && `${list(nodes)}${kind ? `: ${kind.brand}` : ''}`;
	return h('li', {key: run.id, css, class: failed(run) ? 'broken' : !run.ended_at && 'active',
		'aria-current': [shown.id, shown.batch?.id].includes(run.id) && 'step',
		title: list([nameOf(run), words, run.detail, place, kind?.words, best && 'where it runs best'])},
	h('p', icon(state), link(`runs/${run.id}`, h('b', nameOf(run))), quiet(span(seconds))),
	h('small', {class: failed(run) && 'bad'}, words), h('small', {class: best && 'best'}, place),
	failed(run) ? h('.buttons', h('a.button', {href: `#/runs/${(step.failure ?? run).id}?show=log`}, 'Log'), retry(run))
	: [h('small', {class: best && 'best'}, kind?.words), (all || share > 0) && h('.meter', mark('', share),
		all && mark('bad', among(all, FAILED) / run.batch.count, share))]);
}

// Scrolls the graph to the step that matters most, once for each such step.
function revealStep() {
	const graph = $('.graph'), box = $('.graph .broken') ?? $('.graph .active') ?? $('.graph [aria-current]');
	if (!box || graph.revealed === box || graph.revealed && graph.matches(':hover, :focus-within')) return;
	graph.revealed = box;
	graph.scrollTo(box.offsetLeft - (graph.clientWidth - box.offsetWidth) / 2,
		box.offsetTop - (graph.clientHeight - HEIGHT) / 2);
}

function drawGraph(ranks, context) {
	const down = innerWidth <= 760, room = $('main').clientWidth - (down ? 32 : 48) - 2 * GAP;
	const fit = rank => (room + GAP - sum(rank, v => v.step ? GAP : GAP + LANE)) / sum(rank, v => +!!v.step);
	const width = down ? clamp(144, Math.min(...ranks.map(fit)), 320)
		: clamp(176, (room + EDGE) / ranks.length - EDGE, 248);
	const edge = down ? EDGE : clamp(EDGE, (room - width) / (ranks.length - 1) - width, 4 * EDGE);
	const turn = (along, across) => down ? [across, along] : [along, across];
	const [length, size] = turn(width, HEIGHT), breadth = placeVertices(ranks, size) + GAP;
	const start = rank => GAP + rank * (length + edge), point = (along, v) => turn(along, v.middle + GAP / 2);
	const [w, height] = turn(start(ranks.length) - edge + GAP, breadth), vertices = ranks.flat();
	const reached = v => v.step ? v.step.run : vertices.some(next => next.from.includes(v) && reached(next));
	function drawEdge(from, to) {
		const end = start(to.rank), half = end - edge / 2;
		return h('path', {class: !reached(to) && 'absent', d: `M${point(end - edge, from)}C${point(half, from)} ${
			point(half, to)} ${point(end - 6, to)}L${point(to.step ? end : end + length, to)}`});
	}
	const boxes = vertices.filter(v => v.step);
	requestAnimationFrame(revealStep);
	return h('.graph', {tabindex: 0, role: 'group', 'aria-label': 'Steps of the pipeline'},
		h('svg', {width: w, height, 'aria-hidden': 'true'}, vertices.map(v => v.from.map(from => drawEdge(from, v))),
			boxes.map(v => v.from[0] && h('path.arrow',
				{d: `M${point(start(v.rank) - 1, v)}l${turn(-5, -3)} ${turn(0, 6)}z`}))),
		h('ol', boxes.map(v => {
			const [x, y] = turn(start(v.rank), v.middle + (GAP - size) / 2);
			return drawStep(v.step, {left: `${x}px`, top: `${y}px`, width: `${width}px`, height: `${HEIGHT}px`}, context);
		})));
}

function drawButton({id, job, state, cancel_asked: asked}) {
	const post = verb => () => send(`runs/${id}/pipeline/${verb}`);
	return state === 'running' ? !asked && action('cancel pipeline', 'Cancel pipeline',
		{right: 'submit', busy: 'Cancelling', ask: `Cancel all steps of this pipeline of ${job}?`, run: post('cancel')})
		: state !== 'succeeded' && action('retry pipeline', 'Retry pipeline',
			{right: 'submit', busy: 'Retrying', run: post('retry?current=true')});
}

// Returns a view, which is empty for a run without followers. The run's page does not depend on this request.
export default async function (shown) {
	const p = await get(`runs/${shown.id}/pipeline`).catch(e => ({error: e.status >= 500 && e.message}));
	const steps = p.steps?.filter(s => !s.replaced) ?? [];
	if (!steps[1]) return () => p.error && shown.cause?.root && section('The pipeline is not available', p.error);
	const [{nodes}, profiles] = await Promise.all([maybe('nodes', 30), maybe('profiles?ranking=true', 30),
		...steps.filter(s => s.run?.batch?.counts).slice(0, BATCHES_READ).map(loadItems)]);
	const kinds = kindsOf(nodes), context = {shown, steps, kinds, learned: learnAll(profiles, kinds)};
	const ranks = rankSteps(steps);
	const state = p.cancel_asked && p.state === 'running' ? 'is being cancelled' : STATES[p.state] ?? p.state;
	return () => section(h('span', {class: failed(p) && 'bad'}, `The pipeline ${state}`),
		list([failed(p) && p.detail, `${sum(steps, s => +(s.state === 'succeeded'))} of ${count(steps.length, 'step')} done`,
			span(Math.max(0, since(p.created_at) - (since(p.ended_at) || 0)))]),
		drawButton(p), drawGraph(ranks, context));
}
