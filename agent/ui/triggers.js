// What sets jobs off.
import {action, by, capital, count, enc, failed, fate, get, h, hours, jobLink, KINDS, link, mark, more, now,
	number, openRun, payloadDialog, quiet, schedule, section, send, since, summarize, table, time, title,
	without} from './kit.js';

const AHEAD = 12 * 3600;
const pathOf = t => [t.job, t.kind, t.name].map(enc).join('/');

export const pauseButton = (path, paused, what = '') => action(`pause ${path}`, (paused ? 'Resume' : 'Pause') + what,
	{right: 'apply', kind: !what && 'plain', busy: paused ? 'Resuming' : 'Pausing',
		run: () => send(`triggers/${paused ? 'resume' : 'pause'}/${path}`)});

const ask = (t, label, then) => action(label + pathOf(t), label, {right: 'submit', kind: 'plain',
	run: () => payloadDialog(`${label} ${t.job}/${t.name}`, label,
		payload => send(`triggers/${label.toLowerCase()}/${pathOf(t)}`, payload).then(then))});
const buttons = t => [ask(t, 'Test', a => `It would ${a.would_fire ? '' : 'not '}fire: ${a.detail}.`),
	ask(t, 'Fire', openRun), pauseButton(pathOf(t), t.paused)];

// Gives each schedule its last run as `result`, if that run is still kept. A request covers 100 schedules.
export async function loadResults(triggers) {
	const fired = triggers.filter(t => t.cron && t.last?.run), answers = [];
	while (fired[0]) {
		const some = fired.splice(0, 100), answer = await summarize('ids', some.map(t => t.last.run).sort(), 10);
		for (const t of some) t.result = answer.lists[t.last.run]?.runs[0];
		answers.push(answer);
	}
	return answers;
}

function describePast({result, last, missed, last_missed: gap, skipped, problem, refused}) {
	const parts = [result?.state && h('a', {href: `#/runs/${last.run}`, class: failed(result) && 'bad'},
		`last run ${fate(result)}, `, time(last.at)),
	missed && h('a.bad', {href: gap?.run && `#/runs/${gap.run}`}, `${number(missed)} missed`,
		gap && [', last ', time(gap.last)]),
	skipped && `${number(skipped)} skipped`];
	return [parts.map(part => part ? h('small', part) : ''),
		(problem || refused) && h('small.bad', problem ?? ['Refused at ', time(refused.at), `: ${refused.detail}`])];
}

function describeAfter({name, jobs = [name], on, waits_for: kind, awaited}) {
	const ends = `${kind === 'pipeline' ? 'the pipeline of ' : ''}${jobs.join(' and ')} ${jobs[1] ? 'have' : 'has'} ${on}`;
	return ends + ({join: ' in one pipeline',
		round: awaited?.[0] && `; this round awaits ${awaited.join(' and ')}`}[kind] ?? '');
}

const what = t => [t.kind === 'after' ? 'After' : capital(KINDS[t.kind]), ' ', quiet({schedule: schedule(t),
	hook: `${t.name}, ${t.verify === 'none' ? 'not signed' : `signed as ${t.verify}`}`, sensor: t.mqtt ?? t.node,
	event: t.type, after: describeAfter(t)}[t.kind]),
describePast(t)];
const when = t => quiet(t.paused ? 'paused' : t.next?.[0] ? ['next run ', time(t.next[0].at)]
	: t.last ? link(`runs/${t.last.run}`, 'last ', time(t.last.at)) : 'never');

export const triggersTable = all => table('triggers', 'Trigger|>When|>Actions',
	all.map(t => [pathOf(t), what(t), when(t), pauseButton(pathOf(t), t.paused)]), 'bare');

// The node names the next five firings; a pale stretch stands for those that follow.
function lane({next = [], paused}) {
	const xs = paused ? [] : next.map(n => -since(n.at) / AHEAD).filter(x => x < 1);
	return h('.track', xs[4] && mark('pale', 1 - xs[4], xs[4]), xs.map(x => mark('tick', 0, x)));
}

export default async function (_, q) {
	const {triggers} = await get('triggers'), limit = +q.limit || 100;
	const timed = triggers.filter(t => t.kind === 'schedule').sort(by(t => t.next?.[0]?.at ?? 'z'));
	const others = triggers.filter(t => t.kind !== 'schedule'), paused = triggers.filter(t => t.paused).length;
	const results = await loadResults(timed.slice(0, limit));
	return () => [title(count(triggers.length, 'trigger'),
		!triggers[0] ? 'A job names its triggers in its document.' : paused && `${paused} paused.`),
		without(...results),
		timed[0] && section('Next 12 hours', '', '', h('.lanes.wide', hours(now(), 3)),
			table('timed', 'Job|~Firings|Schedule|>When|>Actions', timed.slice(0, limit).map(t =>
				[pathOf(t), jobLink(t.job), lane(t), [quiet(schedule(t)), describePast(t)], when(t), buttons(t)]),
			'bare')),
		others[0] && section('When something happens', '', '', table('others', 'Job|Trigger|>When|>Actions',
			others.slice(0, limit).map(t => [pathOf(t), jobLink(t.job), what(t), when(t), buttons(t)]), 'bare')),
		(timed[limit] || others[limit]) && more(`triggers?limit=${limit + 100}`)];
}
