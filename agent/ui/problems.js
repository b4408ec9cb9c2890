// The entries of the nodes' list of problems, as rows for todo().
import {action, capital, count, enc, h, query, quiet, send, since, time} from './kit.js';
import {showDescription, showLogEnd} from './failure.js';
import {lastRunButton, retry} from './runs.js';

const LOGS_MAX = 10; // a page reads the logs of so many rows at most

export const queueButton = (job, kind) => {
	const verb = job.queue_paused ? 'resume' : 'pause';
	return action(`queue ${job.name}`, `${capital(verb)} queue`, {right: 'apply', kind, busy: 'Telling all nodes',
		run: () => send(`jobs/${enc(job.name)}/${verb}`)});
};

export const findFailure = (problems, job) => problems.find(p => p.code === 'job_failed' && p.subject === job);

// `status` and the documents `jobs` are left out on a job's own page, whose rows need no link and no description.
function describeProblem(p, hasLog, status, jobs) {
	const {code, kind, subject, part, id, at, detail, help} = p, key = `${code} ${subject} ${part}`;
	const what = subject && detail.startsWith(subject) ? [h('b', subject), detail.slice(subject.length)]
		: capital(detail);
	const below = [h('code', code), since(at) >= 5 && [' at ', time(at)], `: ${help}`];
	const description = kind === 'job' && showDescription(jobs?.find(j => j.name === subject));
	const toSubject = status && subject && h('a.button', {href: `#/${kind}s/${enc(subject)}`}, capital(kind));
	if (code === 'job_failed') {
		return [key, 'failed', what, [below, description, hasLog && id && showLogEnd(id, at)],
			id ? [lastRunButton(id), retry({id})] : toSubject];
	}
	if (code === 'queue_paused') {
		const queued = status.jobs.find(j => j.name === subject)?.queued;
		return [key, 'paused', what, queued ? `Its queue holds ${count(queued, 'run')}.` : below,
			queueButton({name: subject, queue_paused: true})];
	}
	return [key, code.endsWith('_paused') ? 'paused' : 'warn', what, [below, description], toSubject];
}

const acknowledgeButton = ({code, subject, part, at}) => action(`acknowledge ${code} ${subject} ${part}`, 'Acknowledge',
	{right: 'apply', busy: 'Acknowledging', run: () => send(`jobs/${enc(subject)}/acknowledge${query({code, at})}`)});

export function describeProblems(problems, status, jobs) {
	const withLog = problems.filter(p => p.code === 'job_failed' && !p.acknowledged).slice(0, LOGS_MAX);
	return problems.map(p => {
		const [key, state, what, below, buttons] = describeProblem(p, withLog.includes(p), status, jobs);
		return p.acknowledged ? [key, 'cancelled', [what, quiet(' (acknowledged)')], below, buttons]
			: [key, state, what, below, buttons, p.acknowledged === false && acknowledgeButton(p)];
	});
}
