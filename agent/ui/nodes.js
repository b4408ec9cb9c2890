// The nodes by kind of processor, and how busy the day was.
import {action, bytes, capital, clock, count, curve, enc, get, h, hours, icon, isBestOn, kindsOf, learnAll, link,
	list, maybe, meter, note, of, percent, quiet, range, section, send, short, span, spoken, sum, table, title, up,
	without} from './kit.js';
import {nodesUp, silence} from './overview.js';
import {legend} from './savings.js';
import {workersTable} from './workers.js';

function day({buckets, step_seconds: step}) {
	const busy = b => sum(Object.values(b.busy_seconds)) / step, slots = b => sum(Object.values(b.slots));
	const points = value => buckets.map((b, i) => [i / (buckets.length - 1), value(b)]);
	return section('Busy slots', 'in 24 hours, against all slots', '', curve(points(busy), points(slots), 'full', 90),
		hours(buckets[0].at), spoken('Busy slots', buckets.filter((_, i) => i % 4 === 0)
			.map(b => [clock(b.at), of(busy(b), slots(b))])));
}

function row(n, best, members) {
	const name = [link(`runs?node=${enc(n.name)}`, n.name), n.role === 'runner' && [' ', quiet('runner')]];
	const drains = n.state === 'draining';
	const inactive = n.unfit_reason ? `Unfit: ${n.unfit_reason}` : n.fitness === 'catching_up' && 'Catching up';
	if (!up(n)) return [n.name, [name, ' ', icon('warn')], '', '', '', '', inactive || capital(silence(n, members)), ''];
	const has = [...(n.volumes ?? []).map(v => [`volume ${v.name}`, v.out]),
		...(n.devices ?? []).map(d => [`${d.kind}: ${of(d.in_use ?? 0, d.names?.length ?? 0)} in use`, d.out])];
	return [n.name, [name, ' ', drains && icon('paused')],
		n.slots > 32 ? meter(n.running / n.slots) : h('.slots', Array.from({length: n.slots}, (_, i) =>
			h('i', {class: i < best ? 'best' : i >= n.running && 'free'}))), of(n.running, n.slots),
		meter(n.memory_reserved_bytes / n.memory_bytes), `${bytes(n.memory_reserved_bytes)} of ${bytes(n.memory_bytes)}`,
		[inactive ? h('span.bad', inactive) : quiet(drains ? `Drains, ${n.running} still running, ${n.queued} waiting`
			: list([n.load && `load ${short(n.load[0])}`, n.queued && `${n.queued} waiting`])),
			has.map(([what, out]) => h('small', {class: out && 'bad'}, list([what, out])))],
		action(`drain ${n.name}`, drains ? 'Resume' : 'Drain',
			{right: 'admin', busy: drains ? 'Resuming' : 'Draining',
			ask: !drains && `Drain ${n.name}, with ${count(n.running, 'run')} in progress?`,
			run: () => send(`nodes/${enc(n.name)}/drain`, {draining: !drains})})];
}

function poolsTable({pools, unfit = []}) {
	const size = m => m ? list([count(m.cpus, 'processor'), bytes(m.memory_bytes), m.price && `${m.price} an hour`])
		: quiet('never seen');
	return section('Pools', 'what each has, what it wants, and why', '',
		table('pools', 'Pool|~Machine|>Has|>Wants|>~Ordered|>~Maximum|Why', pools.map(p => [p.name, p.name, size(p.machine),
			`${p.machines}`, `${p.wanted}`, `${p.ordered}`, `${p.maximum}`,
			h('span', {class: p.reason === 'late' && 'bad'}, capital(p.why))])),
		unfit.map(u => note(`No node and no pool fits ${count(u.runs, 'waiting run')} of ${u.job ?? 'one-offs'}.`)));
}

function costs({classes, reference, changes, oversized, notes}) {
	const ratio = (c, r) => c.class === reference ? r && 'reference' : range(r);
	return section('What the jobs cost', 'at equal size, with 95 % ranges', '',
		table('costs', 'Nodes like|>~Processor time of a run|>Time ratio|>~Cost of 1,000 runs|>Cost ratio',
			classes.filter(c => c.cpu_ratio).map(c => [c.class, c.node, span(c.cpu_seconds), ratio(c, c.cpu_ratio),
				c.cost_per_1000_runs?.toPrecision(3), ratio(c, c.cost_ratio)])),
		[...changes, ...oversized].map(x => h('p', x.text)), notes.map(text => note(text)));
}

export default async function (only) {
	const [answer, history, profiles, active, {members}, working, advice, scaling] = await Promise.all([
		get('nodes'), maybe('history', 30), maybe('profiles?ranking=true', 10),
		maybe('runs?state=running&batch=any&limit=500', 4), maybe('members'), maybe('workers', 4),
		only ? {} : maybe('advice', 30), only ? {} : get('pools', 2).catch(() => ({}))]);
	if (only && !answer.nodes.some(n => n.name === only && n.state !== 'left')) throw Object.assign(Error(), {status: 404});
	const {runs = []} = active, {workers = []} = working;
	const nodes = answer.nodes.filter(n => n.state !== 'left'), live = field => sum(nodes.filter(up), n => n[field]);
	const kinds = kindsOf(nodes), learned = learnAll(profiles, kinds);
	const suits = (job, node) => isBestOn(learned.get(job), node);
	return () => [title(nodesUp(nodes), `${of(live('running'), live('slots'))} slots are busy. ${
		bytes(live('memory_reserved_bytes'))} of ${bytes(live('memory_bytes'))} of memory are held for runs.`,
	'', only && link('nodes', 'All nodes')), without(answer, active, working, scaling),
	scaling.pools?.[0] && poolsTable(scaling),
	!only && history.buckets?.[1] && day(history),
	kinds.map(k => {
		const mine = k.nodes.filter(n => !only || n.name === only),
			jobs = [...learned.keys()].filter(job => k.nodes.filter(up).every(n => suits(job, n)) && k.slots);
		const rows = table(`kind-${k.id}`, 'Node|~Slots|>Busy|~Memory|>~Held|State|>Actions', mine.map(n => row(n,
			Math.min(n.running, runs.filter(r => r.node === n.name && suits(r.job, n)).length), members)), 'bare nodes');
		return mine[0] && section(k.brand, k.words, jobs[0] && `best for ${list(jobs.slice(0, 3))}`, !mine[20] ? rows
			: h('details', h('summary', count(mine.length, 'node'), h('.slots', mine.map(n => h('i.load',
				{class: !up(n) && 'bad', title: n.name, css: {'--load': percent(n.running / n.slots)}})))), rows));
	}), h('small.more.wide', legend('best', 'runs best here'), legend('', 'other runs'),
		legend('free', 'free')), advice.classes && costs(advice),
	workersTable(workers.filter(w => !only || w.node === only))];
}
