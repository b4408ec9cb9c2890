// One job, and what was learned of it.
import {action, among, app, axis, bytes, capital, clock, copy, count, enc, facts, FAILED, get, getCounts, getSummaries,
	h, kindsOf, learn, link, list, mark, maybe, nameNodes, note, number, percent, range, section, showUsual, span, sum,
	summarize, table, time, title, todo, WAITING, without} from './kit.js';
import {showDescription} from './failure.js';
import {findSuccess, nextOf, runBars} from './jobs.js';
import {describeProblems, findFailure, queueButton} from './problems.js';
import {loadRevisionsPage} from './revisions.js';
import {loadFailures, showFailures} from './runs.js';
import {runNow} from './submit.js';
import {loadResults, pauseButton, triggersTable} from './triggers.js';
import {workersTable} from './workers.js';

// The pale stretch shows how far the expected time may be off.
function times({on}) {
	const top = on.at(-1)?.seconds * 1.4;
	return h('.times', on.map(c => {
		const x = c.seconds / top, best = c.best && 'best';
		return [h('', h('b', nameNodes(c)), h('small', list([c.kind.brand, c.kind.words]))), h('.track', {class: best},
			mark('pale', Math.min(1, x * c.spread) - x / c.spread, x / c.spread), mark('stem', x),
			h('i.dot', {css: {left: percent(x), padding: `${4 + 7 * Math.sqrt(c.share)}px`}})),
		h('', h('b', span(c.seconds)), h('small', on[1] && c.comparison.replace(' x ', ' × ')),
			h('small', count(c.revision_runs + c.earlier_runs, 'run')))];
	}));
}

function memory({memory: m, limits, asked_memory_bytes: asked}) {
	const held = limits?.memory_reserved_bytes, top = Math.max(asked, held);
	return section('Memory', m?.p99_bytes ? `${asked ? `asks ${bytes(asked)}, ` : ''}needs ${bytes(m.p99_bytes)}`
		: 'not measured yet', '',
		m?.p99_bytes && [axis([`${bytes(m.p99_bytes)} used`, `${bytes(held)} held`,
			...asked ? [`${bytes(asked)} asked`] : []]),
			h('.meter.box', mark('held', held / top), mark('', m.p99_bytes / top)),
			held < top && h('small', `So ${bytes(top - held)} of each run stay free for others.`)]);
}

// The path of a receiver's address may be its password, so only the host is shown.
const listCallbacks = ({callbacks = []}) => callbacks[0] && section('Last call-backs', '', '',
	table('callbacks', 'Run|~Receiver|Delivery|>Tries', callbacks.map(c => [c.id,
		link(`runs/${c.run}`, `${c.event.split('.').at(-1)} `, time(c.created_at)), c.url.split(/[/?]/)[2] ?? c.url,
		h('span', {class: /failed|gone/.test(c.state) && 'bad'}, c.state, c.detail && `: ${c.detail}`),
		number(c.tries)])));

// `n` things need a look. `day` has the counts of the job's runs in the last 24 hours.
function describeHealth(n, failure, health, runs, day) {
	const has = codes => health.problems?.some(p => codes.includes(p.code)), bad = among(day.counts, FAILED);
	if (app.trouble) return 'Its health is not known.';
	if (failure && !failure.acknowledged) return 'Its last run failed.';
	if (n) return n > 1 ? `${n} things need a look.` : 'One thing needs a look.';
	if (has(['members_draining'])) return 'No run is accepted: all nodes are draining.';
	if (failure) return 'Its last failure is acknowledged.';
	if (bad) return `${count(bad, 'run')} failed in the last 24 hours.`;
	if (!health.problems || has(['list_incomplete', 'node_silent']) || health.partial?.[0] || day.partial?.[0]) {
		return 'Its health is not fully known.';
	}
	return runs[0] ? 'All is well.' : 'It has no runs.';
}

export default async function (name, q) {
	const job = await get(`jobs/${enc(name)}`), own = `job=${enc(name)}`;
	if (q.revisions) return loadRevisionsPage(job, q);
	const [page, counted, day, {nodes}, {triggers = []}, {lacks = []}, working] = await Promise.all([
		getSummaries(`runs?${own}&limit=80`), getCounts({job: name, since: '7d'}, 4),
		getCounts({job: name, since: '24h'}, 4), maybe('nodes', 30), maybe(`triggers?${own}`),
		maybe(`jobs/${enc(name)}/lacks`, 10), job.worker ? maybe(`workers?${own}`) : {}]);
	const {runs} = page, {counts} = counted, {workers = []} = working;
	const profile = counts?.succeeded ? await maybe(`profiles/${enc(name)}`, 10) : {};
	const kinds = kindsOf(nodes).filter(k => k.slots), l = learn(profile, kinds), text = JSON.stringify(job, null, 2);
	const slower = profile.slower_image;
	const [health, {lists}, sent, results, good] = await Promise.all([maybe('problems'), summarize('jobs', [name], 4),
		job.callbacks ? maybe(`callbacks?${own}&limit=10`, 4) : {}, loadResults(triggers),
		findSuccess(runs) ?? (page.next && getSummaries(`runs?${own}&state=succeeded&limit=10`, 30)
			.then(older => findSuccess(older.runs)))]);
	const problems = (health.problems ?? [])
		.filter(p => p.kind === 'job' && p.subject === name && p.code !== 'queue_paused');
	const failure = findFailure(problems, name);
	const earlier = failure ? [] : await loadFailures(day, {since: '24h'});
	const things = [job.queue_paused && ['paused', 'paused', 'Its queue is paused',
		`Runs are taken in and wait: ${count(among(counts, WAITING), 'run')}.`],
		slower && ['slower', 'warn', 'Its newest image is slower',
			`At equal size a run takes ${range(slower.ratio)} times as long as with the image before.`],
		...lacks.map((lack, i) => [i, 'warn', capital(lack)])].filter(Boolean);
	const open = problems.filter(p => !p.acknowledged).length + things.length;
	return () => [title(name, [`${job.image}, revision ${job.revision} of `, time(job.updated_at)], [
		triggers[0] && pauseButton(name, triggers.every(t => t.paused), ' triggers'), queueButton(job),
		h('a.button', {href: `#/jobs/${enc(name)}${q.document ? '' : '?document=1'}`},
			q.document ? 'Hide document' : 'Document'),
		h('a.button', {href: `#/jobs/${enc(name)}?revisions=1`}, 'Revisions'),
		action('now', 'Run now', {right: 'submit', kind: 'main', key: 'n', run: () => runNow(name)})],
			link('jobs', 'Jobs')),
	showDescription(job),
	h('section', h('h2.finding', describeHealth(open, failure, health, runs, day)),
		without(health, page, counted, working, sent, ...results),
		todo([...describeProblems(problems), ...things]), showFailures(earlier.map(f => ({...f, job: null})))),
	q.document && section('Document', '', copy('Copy', text), h('pre.log', {tabindex: 0}, text)),
	h('section', profile.finding && h('h2.finding', profile.finding),
		h('.two.aside', times(l), facts('pairs', {
		'Runs in 7 days': number(sum(Object.values(counts ?? {}))), Failed: number(among(counts, FAILED)),
		'Last success': good && link(`runs/${good.id}`, time(good.ended_at)),
		'Usually takes': showUsual(lists[name]?.usual_seconds, l),
		'Usual size': profile.usual_size_bytes ? bytes(profile.usual_size_bytes) : '',
		Next: time(nextOf(triggers, name)),
		Secrets: list(Array.isArray(job.secrets) ? job.secrets : Object.keys(job.secrets ?? {})),
		Mounts: list((job.mounts ?? []).map(m => m.volume ?? m.cache)),
		Devices: job.devices && JSON.stringify(job.devices).replace(/["{}[\]]/g, '')}))),
	runs[0] && section(`Last ${count(runs.length, 'run')}`, 'and the time that they took',
		link(`runs?${own}&since=7d`, 'All runs'),
		runBars(runs, 80), axis([clock(runs.at(-1).created_at), runs[79] && clock(runs[0].created_at)])),
	h('.two', memory(profile), section('Triggers', '', '',
		triggers[0] ? triggersTable(triggers) : note('It runs only when it is submitted.'))),
	listCallbacks(sent), workersTable(workers)];
}
