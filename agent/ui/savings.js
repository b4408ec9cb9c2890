// The one number and its picture: of processors, or of memory where those are alike.
import {by, bytes, count, enc, ENOUGH_RUNS, h, jobLink, maybe, meter, note, number, of, picture, quiet, short,
	span, spoken, sum} from './kit.js';

const JOBS = 9, KINDS = 5, ROW = 32, BAND = 15;

const figure = (kind, share, about, what, how, chart) => h('section.savings', h('',
	share >= 0.05 ? [h('p.number', {class: kind}, about && h('small', 'about '), number(share * 100),
		h('small', '%')), h('h2', what)] : h('h2', 'Where work runs'), note(how)), chart);
export const legend = (kind, text) => h('span.legend', h('i', {class: kind}), text);

function flow(all, kinds) {
	const jobs = all.slice(0, JOBS).sort(by(j => j.gains ? -j.gain : +j.young)), rest = all.slice(JOBS);
	if (rest[0]) {
		jobs.push({on: rest.flatMap(j => j.on.map(c => ({...c, share: c.share / rest.length})))});
	}
	const others = kinds.slice(KINDS), right = kinds.slice(0, KINDS);
	if (others[0]) {
		right.push({brand: count(others.length, 'other'), slots: sum(others, k => k.slots),
			busy: sum(others, k => k.busy)});
	}
	const height = Math.max(jobs.length * ROW, right.length * 64);
	const bands = jobs.flatMap((job, i) => {
		let y = (i + 0.5) * height / jobs.length - BAND / 2;
		return right.flatMap((_, to) => [true, false].map(best => {
			const width = BAND * sum(job.on, c => c.best === best &&
				Math.min(kinds.indexOf(c.kind), KINDS) === to && c.share);
			return {from: (y += width) - width, width, to, best};
		}));
	}).filter(b => b.width > 0.1);
	const ends = right.map((_, to) => (to + 0.5) * height / right.length - sum(bands, b => b.to === to && b.width) / 2);
	const paths = bands.map(({from: a, width: w, to, best}) => {
		const b = (ends[to] += w) - w;
		return h('path', {class: best && 'best', d: `M0 ${a}C50 ${a} 50 ${b} 100 ${b}v${w}C50 ${b + w} 50 ${a + w} 0 ${a + w}z`});
	});
	return h('.flow', h('small.pair', 'Job', h('span.wide', 'Gain')),
		h('small', h('.wide', legend('best', 'runs best there'),
			legend('', 'runs as well anywhere, or the best was busy'))),
		h('small', 'Processor'),
		h('.side', jobs.map(j => h('.pair', {key: j.job}, j.job ? jobLink(j.job) : count(rest.length, 'other'),
			j.job && h('span.wide', {class: j.gains ? 'best' : 'quiet'},
				j.young ? 'learning' : j.gains ? `${short(j.gain)} ×` : 'none')))),
		picture(height, paths),
		h('.side', right.map(k => h('', h('b', k.brand), h('small', k.words),
			h('small.wide.load', meter(k.busy / k.slots), `${of(k.busy, k.slots)} slots`)))),
		spoken('Share of runs by processor', all.slice(0, JOBS).map(j =>
			[j.job, ...j.on.map(c => `${c.kind.brand}, ${c.kind.words}: ${number(c.share * 100)} %`)])));
}

// Only jobs that ask for memory count: the default limit is no saving.
async function memory(learned) {
	const jobs = (await Promise.all(learned.slice(0, JOBS).map(async ({job, runs}) => {
		const {limits, asked_memory_bytes: asked} = await maybe(`profiles/${enc(job)}`, 30);
		const held = limits?.memory_reserved_bytes;
		return {job, held, runs: runs < ENOUGH_RUNS ? 0 : runs, asked: asked && Math.max(held, asked)};
	}))).filter(j => j.asked).sort(by(j => -j.asked));
	return () => jobs[0] && figure('', 1 - sum(jobs, j => j.held * j.runs) / sum(jobs, j => j.asked * j.runs),
		false, 'less memory held than was asked for, because each job gets what its runs need.',
		'All nodes have the same processor. With a second kind this page shows which work runs best where.',
		h('.asked', h('small', 'Job'), h('small', legend('held', 'held for a run'), legend('free', 'asked')),
			h('span'), jobs.map(j => [h('', jobLink(j.job)),
				h('', {css: {width: `${100 * j.asked / jobs[0].asked}%`}}, meter(j.held / j.asked, 'box')),
				quiet(`${bytes(j.held)} of ${bytes(j.asked)}`)])));
}

export default function ({cluster: {savings: s}}, allKinds, learned) {
	const kinds = allKinds.filter(k => k.slots);
	const jobs = [...learned.values()].filter(j => j.on[0] && !j.job.includes('#')).sort(by(j => -j.cpu));
	if (!kinds[1]) return memory(jobs);
	return () => jobs[0] && figure('best', s?.share, s?.about,
		'less processor time, because work goes where it runs best.',
		[s ? `${span(s.spread_cpu_seconds - s.cpu_seconds)} saved in ${count(s.runs, 'run')}, against the same runs spread evenly` +
			` (likely ${number(s.low * 100)} to ${number(s.high * 100)} %).`
			: 'No clear saving of 5 % is measured yet.',
		' Nobody declared anything: every run is measured.'], flow(jobs, kinds));
}
