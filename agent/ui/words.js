// Numbers, times and the ends of runs, as people say them.
import {now} from './api.js';

export const FAILED = 'failed,timed_out,lost';
export const WAITING = 'queued,placed,preparing';
export const failed = run => FAILED.includes(run.state);
export const sum = (list, of = x => x) => list.reduce((total, x) => total + (of(x) ?? 0), 0);
export const among = (counts, states) => sum(states.split(','), state => counts?.[state]);
export const by = of => (a, b) => of(a) < of(b) ? -1 : +(of(a) > of(b));
export function groups(list, of) {
	const all = new Map();
	for (const x of list) all.get(of(x))?.push(x) ?? all.set(of(x), [x]);
	return [...all.values()];
}

const digits = new Intl.NumberFormat('en');
export const number = n => digits.format(Math.round(n));
export const count = (n, word) => `${number(n)} ${word}${Math.round(n) === 1 ? '' : 's'}`;
export const short = n => n < 9.95 ? n.toFixed(1) : number(n);
export const list = words => words.filter(Boolean).join(', ');
export const capital = text => text[0].toUpperCase() + text.slice(1);
export const range = r => r && `${r.value.toFixed(2)} (${r.low.toFixed(2)} to ${r.high.toFixed(2)})`;

export function bytes(n) {
	if (n == null) return '';
	const i = Math.max(0, Math.floor(Math.log2(n * 1.024) / 10));
	return i ? `${short(n / 1024 ** i)} ${' KMGTP'[i]}iB` : `${n} B`;
}

export function span(s) {
	if (s == null) return '';
	if (s < 99.5) return s < 0.9995 ? `${s > 0 ? short(s * 1000) : 0} ms` : `${short(s)} s`;
	const [unit, big, small] = s < 3599.5 ? [1, 'min', 's'] : [60, 'h', 'min'];
	const n = Math.round(s / unit);
	return s > 172800 ? count(s / 86400, 'day')
		: `${Math.floor(n / 60)} ${big}${n % 60 ? ` ${n % 60} ${small}` : ''}`;
}

export const since = time => (now() - Date.parse(time)) / 1000;
export const took = run => run.ended_at ? run.run_seconds
	: run.state === 'running' ? Math.max(0, since(run.started_at)) : null;

// "14:42:15" today, "tomorrow 01:30", "Monday 16:02" this week, a date beyond.
const weekday = new Intl.DateTimeFormat('en', {weekday: 'long'});
export function clock(time, length = 5) {
	const t = new Date(time), text = t.toTimeString();
	const days = Math.round((new Date(t).setHours(12, 0, 0) - new Date(now()).setHours(12, 0, 0)) / 864e5);
	if (!days) return text.slice(0, length);
	const day = ['yesterday', '', 'tomorrow'][days + 1] ?? weekday.format(t);
	return Math.abs(days) <= 6 ? `${day} ${text.slice(0, 5)}` : t.toLocaleDateString('sv');
}

const WAITS = {delay: 'the end of a delay', pause: 'the end of a pause', coordinator: 'the coordinator of its limits',
	lease: 'a lease to expire', overlap: 'an earlier run', room: 'room on a node', node: 'a node', quota: 'its quota'};
const describeWait = why => why ? `is waiting for ${WAITS[why] ?? `its limit ${why}`}` : 'is waiting';

// Completes "NAME …".
export function fate(run) {
	const all = run.batch?.counts, bad = among(all, FAILED);
	if (all && run.state !== 'cancelled') {
		return `${bad ? 'failed in' : run.ended_at ? 'succeeded in' : 'is at'} ${
			number(bad || all.succeeded)} of ${count(run.batch.count, 'run')}`;
	}
	if (run.debug && run.state === 'succeeded') return 'was a debug run';
	if (run.reason === 'image' && run.exit_code === 127) return 'did not find its command';
	if (run.reason === 'image' && run.exit_code === 126) return 'could not execute its command';
	return failed(run) ? {
		oom: 'ran out of memory', timeout: 'timed out', image: 'did not get its image',
		exit: `ended with exit code ${run.exit_code}`, signal: `was ended by signal ${run.signal}`,
		node_lost: 'was lost with its node', no_match: 'found no node', deadline: 'waited too long',
		output: 'wrote too much output', secret: 'lacks a secret', sandbox: 'could not start',
		missed: 'was missed', input: 'did not get its input',
	}[run.reason] ?? 'failed' : {succeeded: 'succeeded', cancelled: 'was cancelled',
		running: 'is running', queued: describeWait(run.waits_for)}[run.state] ?? 'is starting';
}
export const outcome = run => fate(run).replace(/^(is|was|ran|ended with) /, '');

export const KINDS = {api: 'API', schedule: 'schedule', hook: 'web hook', sensor: 'sensor',
	event: 'event', after: 'another job'};

// Says the common schedules in words and leaves the others as they were written.
export function schedule({cron = '', time_zone: zone, next = []}) {
	const [, step] = /^\*(?:\/(\d+))? \* \* \* \*$/.exec(cron) ?? [0, 0];
	const [, m, hour] = /^(\d+) (\d+|\*) \* \* \*$/.exec(cron) ?? [];
	const place = zone && `${zone.split('/').pop().replace('_', ' ')}${zone === 'UTC' ? '' : ' time'}`;
	if (!cron) return next[1] ? `every ${span(since(next[0].at) - since(next[1].at))}` : 'once';
	return step !== 0 ? `every ${step ? `${step} minutes` : 'minute'}` : hour === '*' ? 'hourly'
		: list([m ? `daily at ${hour.padStart(2, 0)}:${m.padStart(2, 0)}` : cron, place]);
}
