// The list of jobs, failing ones first.
import {among, app, bars, clock, count, enc, FAILED, failed, get, h, icon, jobLink, kindsOf, learnAll,
	link, maybe, more, note, number, outcome, quiet, short, since, span, table, time, title} from './kit.js';

const latest = new Map();
export const runBars = (runs, places, kind) => bars(runs.map(r => {
	const value = r.run_seconds || 1e-6;
	return {key: r.id, value, bad: failed(r) && value, to: `runs/${r.id}`,
		name: `${clock(r.created_at, 8)}: ${outcome(r)} ${span(r.run_seconds)}`};
}).reverse(), places, kind);
export const nextOf = (triggers, job) =>
	triggers.filter(t => t.job === job && !t.paused).map(t => t.next?.[0]?.at).sort()[0];

export default async function (_, q) {
	const [page, status, profiles, {triggers = []}, {runs}] = await Promise.all([
		get(`jobs?limit=1000${q.after ? `&after=${enc(q.after)}` : ''}`, 10), get('status'),
		maybe('profiles?classes=true', 10), maybe('triggers', 10), get(`runs?state=${FAILED}&since=7d&limit=200`, 4)]);
	const limit = +q.limit || 100, counts = new Map(status.jobs.map(j => [j.name, j]));
	const failing = j => runs.some(r => r.job === j.name && r.ended_at >= counts.get(j.name)?.last_run);
	const jobs = [...page.jobs.filter(failing), ...page.jobs.filter(j => !failing(j))];
	const learned = learnAll(profiles, kindsOf(status.nodes)), bad = jobs.filter(failing).length;
	// The page does not wait for its small pictures.
	Promise.allSettled(jobs.slice(0, limit).map(async ({name}) => {
		const last = await get(`runs?job=${enc(name)}&limit=40`, since(counts.get(name)?.last_run) < 600 ? 10 : 300);
		latest.set(name, last.bars ??= runBars(last.runs, 40, 'small'));
	})).then(app.draw);
	return () => [title(count(jobs.length, 'job'), bad ? `The last run of ${count(bad, 'job')} failed.` : ''),
		h('section', !jobs[0] && note(link('', 'The overview'), ' shows how to make one.'),
			table('jobs', 'Job|~Last 40 runs|>Failed|>Usually takes|~Best processor|>Gain|>Next',
				jobs.slice(0, limit).map(j => {
				const l = learned.get(j.name), c = counts.get(j.name), n = among(c, FAILED);
				return [j.name, [icon(failing(j) ? 'failed' : j.queue_paused ? 'paused' : c?.running ? 'running'
					: c?.succeeded && 'succeeded'),
					jobLink(j.name), quiet(j.queue_paused ? ' paused' : failing(j) ? ' failed' : c?.running && ' running')],
				latest.get(j.name), n && h('span.bad', number(n)), span(l?.usual),
				l?.gains ? [l.on[0].kind.brand, ' ', h('small', l.on[0].kind.words)]
					: quiet(l?.young === false ? 'any' : 'still learning'),
				l?.gains && h('span.best', `${short(l.gain)} ×`), quiet(time(nextOf(triggers, j.name)))];
			}))),
		jobs[limit] ? more(`jobs?limit=${limit + 100}&after=${enc(q.after ?? '')}`) : page.next &&
			more(`jobs?after=${enc(page.next)}`)];
}
