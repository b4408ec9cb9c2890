// Kinds of processors, and what the cluster has learned of a job on each.
import {by, count, groups, list, short, sum} from './words.js';

export const ENOUGH_RUNS = 20;
const NEAR = 1.15; // times within this factor count as the same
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

// `on` has the job's figures on each live kind, the fastest first; `best` marks where it runs best.
export function learn(profile, kinds) {
	const on = (profile?.classes ?? []).map(c => ({...c, kind: kinds.find(k => k.id === c.class)}))
		.filter(c => c.kind?.slots && c.seconds > 0).sort(by(c => c.seconds));
	const runs = profile?.runs ?? 0, weight = sum(on, c => c.runs);
	// As in `agent profile`, a difference counts only if it exceeds what the two times may be off.
	const slower = c => c.seconds / on[0].seconds >= NEAR * c.spread * on[0].spread;
	const gain = on.at(-1)?.seconds / on[0]?.seconds, gains = on.some(slower), young = !gains && runs < ENOUGH_RUNS;
	for (const c of on) {
		c.share = c.runs / sum(profile.classes, other => other.runs) || 0;
		c.isSlower = slower(c);
		c.best = gains && !c.isSlower;
	}
	return {job: profile?.job, runs, on, young, gain, gains, cpu: runs * profile?.cpu_seconds,
		usual: weight ? sum(on, c => c.runs * c.seconds) / weight : null};
}

export const learnAll = ({profiles = []}, kinds) =>
	new Map(profiles.map(p => [p.job, learn(p, kinds)]));

const findLacks = (c, best) => ['aes', 'sha', 'avx2', 'avx512'].filter(f => best.features[f] && !c.features[f]);

// Gives the column AGAINST THE BEST of `agent profile`.
export function compareWithBest(c, best) {
	if (!c.isSlower) return c === best ? 'best' : 'no clear difference';
	const lacks = list(findLacks(c, best));
	return `${short(c.seconds / best.seconds)} × as long${lacks && `; lacks ${lacks}`}`;
}

export function finding({runs, on, gain, gains}, kinds) {
	if (!on[1]) return `Still learning: ${count(runs, 'run')} on ${on.length} of ${kinds.length} kinds.`;
	if (!gains) return `No clear difference between the processors after ${count(runs, 'run')}.`;
	const cause = list(findLacks(on.at(-1), on[0])).toUpperCase();
	return `${short(gain)} times as fast on ${cause ? `a processor with ${cause}` : on[0].kind.brand}${
		sum(on, c => c.best && c.share) > 0.5 ? ', so that is where it runs' : ''}.`;
}
