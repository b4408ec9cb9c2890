// Why a run went to its node, or why it still waits.
import {by, capital, count, groups, h, list, mark, note, quiet, section, span, table} from './kit.js';

const BASES = {explore: 'The cluster tries it there, to learn.',
	local: 'It was submitted to that node, which keeps the run.',
	require: 'It has what the job requires.', prefer: 'It has what the job prefers.',
	learned: 'It is the best choice by what was learned.', wait: 'The job\'s run time has not been measured yet.',
	forgotten: 'That is too long ago.'};
const VERDICTS = {busy: 'no room now', draining: 'takes no new runs', requirement: 'lacks what the job requires'};

// The times that `agent explain` shows. Only the policy `learned` has `expected`.
export const runTime = c => c.expected?.run_seconds
	?? (c.learned?.runs > 0 ? c.learned.seconds * (c.crowding ?? 1) : 0);
const total = c => c.expected?.end_seconds
	?? c.wait_seconds + c.cold_seconds + (c.data_seconds ?? 0) + (c.worker?.wait_seconds ?? 0) + runTime(c);

// Says, as `agent explain` does, why a rival with an earlier end was not chosen.
function findObjection({basis}, chosen, rival) {
	const cost = c => total(c) + (c.expected?.delay_to_others_seconds ?? 0), loss = cost(chosen) - cost(rival);
	if (loss <= 0) return ', but the run would delay the others there by more';
	if (basis === 'explore' || chosen.trial) return ', but this run is a trial';
	if (chosen.cold_seconds - rival.cold_seconds >= loss) return ', but fetching the image also serves later runs';
	return basis === 'local' ? ', but that gain is too small or uncertain to move the run' : '';
}

export const reason = p => p.waits_for ? `${p.waits_for} is busy, and the run waits for it.`
	: p.node ? BASES[p.basis] ?? `The policy is ${p.policy}.`
	: p.detail ? `The run ${p.detail}.` : p.possible === false ? 'No node can take it.' : 'No node has room for it now.';

export default function (p, kinds) {
	const all = p.candidates ?? [], chosen = all.find(c => c.node === p.node);
	const fit = all.filter(c => c === chosen || (c.verdict === 'fit' && !c.batch_full && !c.job_full))
		.sort(by(c => c === chosen ? -1 : p.policy === 'learned' ? total(c) : c.score)).slice(0, 5);
	const top = Math.max(...fit.map(total)) || 1, kind = c => kinds.find(k => k.id === c.class);
	function words(c) {
		const lacks = kind(chosen ?? c)?.has.find(f => kind(c)?.has.includes(f) === false), least = total(c) / 10;
		return c.fails_there || c.failed_last ? 'the job has just failed there'
			: c.preferences_held < chosen?.preferences_held ? 'lacks what the job prefers'
			: c.expected?.delay_to_others_seconds > least ? 'would delay the runs there'
			: !chosen || !runTime(c) ? ''
			: total(c) < total(chosen) ? `would be ${span(total(chosen) - total(c))} sooner${findObjection(p, chosen, c)}`
			: runTime(c) > runTime(chosen) * 1.15 ? list(['slower', lacks && `no ${lacks}`])
			: c.wait_seconds > least ? `all slots busy for ${span(c.wait_seconds)}`
			: c.cold_seconds > least ? `needs ${span(c.cold_seconds)} to fetch the image`
			: c.worker?.wait_seconds > least ? 'has no idle worker' : c.data_seconds > least ? 'its cache or disk is slower'
			: c.expected?.transfer_seconds > least ? `needs ${span(c.expected.transfer_seconds)} for the transfer`
			: 'nearly as good';
	}
	const why = c => c.detail ?? (c.batch_full ? 'full with this batch' : c.job_full ? 'full with this job'
		: c.verdict === 'fit' ? 'no better'
		: VERDICTS[c.verdict] ?? c.verdict.replaceAll('_', ' '));
	const left = groups(all.filter(c => !fit.includes(c)), why).map(same =>
		`${same[3] ? count(same.length, 'node') : list(same.map(c => c.node))}: ${why(same[0])}`);
	if (p.candidates_omitted) left.push(`${count(p.candidates_omitted, 'other node')}: no better`);
	return p.basis && section(p.node ? `Why ${p.node}` : 'Why it waits', capital(reason(p)), '',
		table('why', 'Node|~Processor|~Waits and runs|>Expected|Why', fit.map(c => {
			const waits = (total(c) - runTime(c)) / top, best = c === chosen && 'best';
			return [c.node, best ? h('b', c.node) : c.node, h('small', kind(c)?.brand),
				h('.track', mark('pale', waits), mark(best, runTime(c) / top, waits)),
				h('span', {class: best}, runTime(c) ? span(total(c)) : 'not known'), best ? 'chosen' : quiet(words(c))];
		}), 'bare'), left[0] && note(`Left out: ${left.join('; ')}.`));
}
