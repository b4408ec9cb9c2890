// The first page: what needs a look comes first.
import {among, app, bars, by, bytes, clock, count, FAILED, get, getCounts, h, hours, icon, jobLink, kindsOf, learnAll,
	link, list, maybe, meter, nameOf, note, now, number, of, query, quiet, schedule, section, since, span, sum,
	summarize, table, time, title, todo, took, up, WAITING, without} from './kit.js';
import {describeProblems, findFailure} from './problems.js';
import {loadFailures, showFailures} from './runs.js';
import firstSteps from './first.js';
import savings from './savings.js';

const SHOWN = 5, DAY = {since: '24h'};

export function silence(node, members = []) {
	const ms = members.find(m => m.name === node.name && m.state !== 'alive')?.state_ms;
	return ms == null ? 'does not answer' : `does not answer, since ${clock(now() - ms)}`;
}

const quota = q => note(`Quota of ${q.prefix}: `, list(Object.entries(q.used).map(([key, n]) => q[key] != null &&
	`${key.split('_')[0]} ${/_/.test(key) ? `${bytes(n)} of ${bytes(q[key])}` : of(n, q[key])}`)));

function day({buckets, step_seconds: step}) {
	const end = b => new Date(Date.parse(b.at) + step * 1000);
	return section('Last 24 hours', ['ends of runs and of their retries, ', h('span.bad', 'failed'), ' ones in red'],
		link('runs', 'All runs'), bars(buckets.map(b => {
			const value = among(b, `${FAILED},succeeded,cancelled`), bad = among(b, FAILED);
			return {key: b.at, value, bad, to: `runs${query({since: b.at, until: end(b).toISOString()})}`,
				name: `${clock(b.at)}: ${count(value, 'run')}, ${bad} failed`};
		}), buckets.length), hours(buckets[0].at));
}

function running(page, lists) {
	const {runs} = page;
	return section('Running', runs[0] ? 'and the time that it usually takes' : 'nothing now', '', without(page),
		table('running', 'Job|~Node|Progress|>Time', runs.map(r => {
			const usual = lists[r.job]?.usual_seconds, all = r.batch?.counts;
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

// `earlier` has the jobs that failed in the last 24 hours, and that no problem stands for.
function writeHeading(problems, earlier, hasFailures) {
	if (app.trouble) return 'The state of the cluster is not known';
	const n = problems.filter(p => !p.acknowledged).length, word = ['One', 'Two', 'Three', 'Four', 'Five'][n - 1] ?? n;
	const names = earlier.map(f => f.name || 'a one-off run');
	const named = names[3] ? `${list(names.slice(0, 2))} and ${names.length - 2} others`
		: list(names).replace(/, (?=[^,]*$)/, ' and ');
	if (n) return `${word} ${n > 1 ? 'things need' : 'thing needs'} a look${named && `, and ${named} failed earlier`}`;
	if (named) return `${named} failed in the last 24 hours`;
	return hasFailures || problems[0] ? 'Nothing needs a look now' : 'All is well';
}

export default async function (_, q) {
	const [status, history, profiles, active, {problems}, {triggers = []}, {jobs = []}, counted] = await Promise.all([
		get('status'), maybe('history', 10), maybe('profiles?ranking=true', 10), get('runs?state=running&limit=6'),
		get('problems'), maybe('triggers', 4), maybe('jobs?limit=1000', 20),
		getCounts(DAY, 4)]);
	const ended = states => history.buckets && sum(history.buckets, b => among(b, states));
	const total = sum(Object.values(status.runs));
	const nodes = status.nodes.filter(n => n.state !== 'left');
	if (problems.every(p => p.severity === 'info') && !status.failures[0]
		&& Math.max(total, ended('succeeded') ?? 0) < (jobs[0] ? 1 : 3)) {
		return firstSteps(status, total, jobs);
	}
	const kinds = kindsOf(nodes), learned = learnAll(profiles, kinds);
	const {lists} = await summarize('jobs', [...new Set(active.runs.map(r => r.job).filter(Boolean))].sort(), 30);
	const saved = await savings(status, kinds, learned);
	const earlier = (await loadFailures(counted, DAY)).filter(f => !f.isDeleted && !findFailure(problems, f.name));
	const bad = among(counted.counts, FAILED);
	return () => {
		const n = problems.length, ordered = problems.toSorted(by(p => !!p.acknowledged));
		return [title(writeHeading(problems, earlier, bad || ended(FAILED)), [
			nodes[0] && `${nodesUp(nodes)}. `, `${count(status.runs.running, 'run')} in progress, `,
			`${number(among(status.runs, WAITING))} waiting. `,
			`${of(bad, among(counted.counts, `${FAILED},succeeded,cancelled`))} failed in the last 24 hours.`]),
		status.cluster.quotas?.map(quota),
		todo(describeProblems(q.all ? ordered : ordered.slice(0, SHOWN), status, jobs)),
		!q.all && n > SHOWN && h('p.more', link('overview?all=1', `${n - SHOWN} more`)),
		earlier[0] && section('Earlier failures', 'in the last 24 hours', link('runs?state=failed', 'All failed runs'),
			showFailures(earlier, !q.all && 'overview?all=1')),
		saved(), history.buckets?.[0] && day(history), h('.two', running(active, lists), next(triggers))];
	};
}

export function nodesUp(nodes) {
	if (app.trouble) return 'The state of the nodes is not known';
	const n = nodes.filter(up).length;
	return `${n < nodes.length ? `${n} of ` : ''}${count(nodes.length, 'node')} ${nodes[1] ? 'are' : 'is'} up`;
}
