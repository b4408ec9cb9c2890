// Kinds of processors, and what the cluster has learned of a job on each.
import {by, groups, list, span, sum} from './words.js';

export const ENOUGH_RUNS = 20;
const FEATURES = Object.entries({AES: /\.AES(NI)?$/, SHA: /\.SHA2?$/, AVX2: /\.AVX2$/,
	'AVX-512': /\.AVX512F$/, SVE: /\.SVE$/});

export const up = node => /alive|draining|starting/.test(node.state);

// A kind names what it has, and what it lacks beside the others.
export function kindsOf(nodes = []) {
	const kinds = groups(nodes.filter(n => n.state !== 'left'), n => n.class).map(all => {
		const {brand, capabilities = [], class: id} = all.find(up) ?? all[0], live = all.filter(up);
		return {id, nodes: all.sort(by(n => n.name)),
			brand: brand?.replace(/\((R|TM)\)| CPU| @.*| \S+-Core| Processor/g, '') || 'Unknown processor',
			has: FEATURES.filter(([, re]) => capabilities.some(c => re.test(c))).map(([name]) => name),
			slots: sum(live, n => n.slots), busy: sum(live, n => n.running)};
	});
	for (const k of kinds) {
		const lacks = ['AES', 'SHA'].filter(f => k.slots && !k.has.includes(f) && kinds.some(o => o.has.includes(f)));
		k.words = list([...k.has, ...lacks.map(f => `no ${f}`)]).replace('AVX2, AVX', 'AVX');
	}
	return kinds.sort(by(k => `${9 - k.has.length}${k.brand}${k.id}`));
}

// `on` has the rows of the profile's ranking that were compared, the fastest first. `best` marks where the job runs best.
export function learn({job, runs = 0, ranking = [], gain, cpu_seconds: cpu}, kinds) {
	const on = ranking.map(r => ({...r, kind: kinds.find(k => k.id === r.class), names: r.nodes.map(n => n.node),
		best: !!gain && r.verdict !== 'slower'})).filter(r => r.kind?.slots && /best|equal|slower/.test(r.verdict));
	return {job, runs, on, young: !gain && runs < ENOUGH_RUNS, gain, gains: !!gain && !!on[0], cpu: runs * cpu};
}

export const learnAll = ({profiles = []}, kinds) =>
	new Map(profiles.map(p => [p.job, learn(p, kinds)]));

// A node on which the job has not run is like its class, unless the nodes of that class differ.
export function isBestOn(l, node) {
	const rows = l?.on.filter(r => r.class === node?.class) ?? [];
	return (rows[1] ? rows.find(r => r.names.includes(node.name)) : rows[0])?.best;
}

export const nameNodes = ({names}) => names[3] ? `${list(names.slice(0, 2))} and ${names.length - 2} more` : list(names);

// Says what a job's list of summaries has measured. A job that runs only in batches has just its learned time.
export const showUsual = (seconds, l) => seconds != null ? span(seconds) : l?.on[0] && `about ${span(l.on[0].seconds)}`;
