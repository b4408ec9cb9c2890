// The first page: what needs a look comes first.
import {action, among, bars, by, bytes, capital, clock, count, enc, FAILED, fate, get, groups, h, hours, icon,
	jobLink, kindsOf, learnAll, link, list, maybe, meter, nameOf, note, now, number, of, outcome, query, quiet,
	schedule, section, send, since, span, sum, table, time, title, todo, took, up, WAITING} from './kit.js';
import {failureButtons} from './runs.js';
import firstSteps from './first.js';
import savings from './savings.js';

const SHOWN = 5;

// A job's failure counts for an hour, and beyond that until the job has a newer run.
async function failingJobs(status, runs) {
	const failing = groups([...runs, ...status.failures.filter(f => !runs.some(r => r.job === f.job))]
		.filter(r => r.job), r => r.job).filter(([r]) => since(r.ended_at) < 3600 ||
		status.jobs.some(j => j.name === r.job && j.revision && j.last_run <= r.created_at));
	return Promise.all(failing.map(async (all, i) => {
		const [last] = all, {job} = last;
		const good = i < SHOWN && (await maybe(`runs?job=${enc(job)}&state=succeeded&limit=1`, 6)).runs?.[0];
		const streak = all.filter(r => !good || r.created_at > good.created_at);
		return () => [job, last.state, [h('b', job), streak[1]
			? [' has failed every time since ', time(streak.at(-1).ended_at)]
			: [` ${fate(last)} at `, time(last.ended_at)]],
		streak[0] ? capital(last.detail ?? `last on ${last.node}: ${outcome(last)}`) : 'It has succeeded since.',
		...failureButtons(streak[0] ? streak : all)];
	}));
}

export function silence(node, members = []) {
	const ms = members.find(m => m.name === node.name && m.state !== 'alive')?.state_ms;
	return ms == null ? 'does not answer' : `does not answer, since ${clock(now() - ms)}`;
}

export const queueButton = (job, kind) => {
	const verb = job.queue_paused ? 'resume' : 'pause';
	return action(`queue ${job.name}`, `${capital(verb)} queue`, {right: 'apply', kind, busy: 'Telling all nodes',
		run: () => send(`jobs/${enc(job.name)}/${verb}`)});
};

const quota = q => note(`Quota of ${q.prefix}: `, list(Object.entries(q.used).map(([key, n]) => q[key] != null &&
	`${key.split('_')[0]} ${/_/.test(key) ? `${bytes(n)} of ${bytes(q[key])}` : of(n, q[key])}`)));

function day({buckets, step_seconds: step}) {
	const end = b => new Date(Date.parse(b.at) + step * 1000);
	return section('Last 24 hours', ['runs, ', h('span.bad', 'failed'), ' ones in red'],
		link('runs', 'All runs'), bars(buckets.map(b => {
			const value = among(b, `${FAILED},succeeded,cancelled`), bad = among(b, FAILED);
			return {key: b.at, value, bad, to: `runs${query({since: b.at, until: end(b).toISOString()})}`,
				name: `${clock(b.at)}: ${count(value, 'run')}, ${bad} failed`};
		}), buckets.length), hours(buckets[0].at));
}

function running(runs, learned) {
	return section('Running', runs[0] ? 'and the time that it usually takes' : 'nothing now', '',
		table('running', 'Job|~Node|Progress|>Time', runs.map(r => {
			const usual = learned.get(r.job)?.usual, all = r.batch?.counts;
			const done = all && among(all, `${FAILED},succeeded`);
			const share = all ? done / r.batch.count : r.progress ? r.progress.percent / 100 : usual && took(r) / usual;
			return [r.id, link(`runs/${r.id}`, icon('running'), nameOf(r)), quiet(r.node), share != null && meter(share),
				quiet(all ? of(done, r.batch.count) : span(took(r)) + (usual ? ` of ${span(usual)}` : ''))];
		}), 'bare line'));
}

function next(triggers) {
	const due = triggers.filter(t => t.next?.[0] && !t.paused).sort(by(t => t.next[0].at)).slice(0, 6);
	return section('Next', due[0] ? '' : 'no schedule is due', '', table('next', 'When|Job|>Schedule', due.map(t => {
		const {at} = t.next[0], s = Math.ceil(-since(at));
		return [`${t.job}/${t.name}`, quiet(s < 60 ? `in ${Math.max(0, s)} s` : time(at)), jobLink(t.job),
			quiet(schedule(t))];
	}), 'bare line'));
}

export default async function (_, q) {
	const [status, history, profiles, {runs}, bad, {triggers = []}, {jobs = []}] = await Promise.all([
		get('status'), maybe('history', 10), maybe('profiles?classes=true', 10), get('runs?state=running&limit=6'),
		get(`runs?state=${FAILED}&since=24h&limit=200`, 4), maybe('triggers', 4), maybe('jobs?limit=1000', 20)]);
	const ended = states => history.buckets && sum(history.buckets, b => among(b, states));
	const total = sum(Object.values(status.runs));
	const nodes = status.nodes.filter(n => n.state !== 'left'), silent = nodes.filter(n => !up(n));
	if (!silent[0] && !status.failures[0] && !triggers.some(t => t.problem)
		&& Math.max(total, ended('succeeded') ?? 0) < (jobs[0] ? 1 : 3)) {
		return firstSteps(status, total, jobs);
	}
	const kinds = kindsOf(nodes), learned = learnAll(profiles, kinds);
	const [failing, {members}, saved] = await Promise.all([failingJobs(status, bad.runs),
		silent[0] ? maybe('members') : {}, savings(status, kinds, learned, jobs)]);
	return () => {
		const waiting = job => status.jobs.find(j => j.name === job.name)?.queued;
		const things = [...silent.map(n => [`node ${n.name}`, 'warn', [h('b', n.name), ` ${silence(n, members)}`],
			'Other nodes take over its runs.', h('a.button', {href: `#/nodes/${enc(n.name)}`}, 'Node')]),
		...failing.map(thing => thing()),
		...jobs.filter(j => j.queue_paused && waiting(j)).map(j => [`queue ${j.name}`, 'paused',
			[h('b', j.name), ' is paused'], `Its queue holds ${count(waiting(j), 'run')}.`, queueButton(j)]),
		...triggers.filter(t => t.problem).map(t => [`${t.job}/${t.name}`, 'warn',
			[h('b', t.job), ` is not set off by ${t.name}`], t.problem]),
		...status.warnings.concat(status.cluster.warnings ?? []).map(w => [w, 'warn', capital(w)])];
		const n = things.length, word = ['One', 'Two', 'Three', 'Four', 'Five'][n - 1] ?? n;
		return [title(n ? `${word} ${n > 1 ? 'things need' : 'thing needs'} a look` : 'All is well', [
			nodes[0] && `${nodesUp(nodes)}. `, `${count(status.runs.running, 'run')} in progress, `,
			`${number(among(status.runs, WAITING))} waiting. `, history.buckets &&
				`${of(ended(FAILED), ended(`${FAILED},succeeded,cancelled`))} failed in the last 24 hours.`]),
		status.cluster.quotas?.map(quota),
		todo(q.all ? things : things.slice(0, SHOWN)),
		!q.all && n > SHOWN && h('p.more', link('overview?all=1', `${n - SHOWN} more`)),
		saved(), history.buckets?.[0] && day(history), h('.two', running(runs, learned), next(triggers))];
	};
}

export function nodesUp(nodes) {
	const n = nodes.filter(up).length;
	return `${n < nodes.length ? `${n} of ` : ''}${count(nodes.length, 'node')} ${nodes[1] ? 'are' : 'is'} up`;
}
