// What the asked node sees, as it happens.
import {action, app, h, jobLink, lines, link, note, quiet, select, table, time, title} from './kit.js';

const KEPT = 300;
let feed = [], held, last, soon;

async function read(signal) {
	await lines('events', {signal, headers: last && {'Last-Event-ID': last}}, whole => {
		const events = whole.filter(l => l.startsWith('data: ')).map(l => JSON.parse(l.slice(6))).reverse();
		feed = [...events, ...feed].slice(0, KEPT);
		last = feed[0]?.id;
		soon ??= setTimeout(() => (soon = null, app.draw()), 250);
	});
	throw Error('The feed has ended.');
}

export default (_, q) => () => {
	const events = (held ?? feed).filter(e => e.type.startsWith(`agent.${q.type ?? ''}`));
	app.stream = ['events', read];
	return [title('Events', 'What this node sees while the page is open, newest first.', [
		select('type', q.type, [['', 'Every type'], ...'run run.failed trigger node job callback'.split(' ').map(t => [t])],
			type => location.hash = `#/events?type=${type}`),
		action('hold', held ? 'Go on' : 'Hold', {run: () => held = held ? null : feed})]),
	h('section', !events[0] && note('Nothing has happened yet.'), table('events', 'Event|Of|Job|>Time', events.map(e =>
		[e.id, e.type.slice(6).replace(/[._]/g, ' '),
			e.type.startsWith('agent.run.') ? link(`runs/${e.subject}`, `…${e.subject.slice(-4)}`) : e.subject,
			e.job && jobLink(e.job), quiet(time(e.time, 8))])))];
};
