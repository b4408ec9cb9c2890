// Why a run went to its node, or why it still waits.
import {by, capital, count, groups, h, list, mark, note, quiet, section, span, table} from './kit.js';

const BASES = {explore: 'The cluster tries it there, to learn.',
	local: 'It came in there, and no other node promised more.',
	require: 'It has what the job requires.', prefer: 'It has what the job prefers.',
	learned: 'It has the earliest expected end.', wait: 'It can start it first.', forgotten: 'That is too long ago.'};
const VERDICTS = {busy: 'no room now', draining: 'takes no new runs', requirement: 'lacks what the job requires'};
const total = c => c.wait_seconds + c.cold_seconds + c.run_seconds + (c.worker?.wait_seconds ?? 0);

export const reason = p => p.waits_for ? `${p.waits_for} is busy, and still expected to end it first.`
	: p.node ? BASES[p.basis] ?? `The policy is ${p.policy}.`
	: p.detail ? `The run ${p.detail}.` : p.possible === false ? 'No node can take it.' : 'No node has room for it now.';

export default function (p, kinds) {
	const all = p.candidates ?? [], chosen = all.find(c => c.node === p.node);
	const fit = all.filter(c => c === chosen || c.verdict === 'fit').sort(by(c => c === chosen ? -1 : c.score)).slice(0,
		5);
	const top = Math.max(...fit.map(total)), kind = c => kinds.find(k => k.id === c.class);
	function words(c) {
		const lacks = kind(chosen ?? c)?.has.find(f => kind(c)?.has.includes(f) === false), least = total(c) / 10;
		return c.fails_there ? 'the job has just failed there'
			: c.wait_seconds > least ? `all slots busy for ${span(c.wait_seconds)}`
			: c.cold_seconds > least ? `needs ${span(c.cold_seconds)} to fetch the image`
			: c.worker?.wait_seconds > least ? 'has no idle worker' : c.data_seconds > least ? 'its cache or disk is slower'
			: c.run_seconds > chosen?.run_seconds * 1.15 ? list(['slower', lacks && `no ${lacks}`]) : 'nearly as good';
	}
	const why = c => c.detail ?? (c.verdict === 'fit' ? 'no better'
		: VERDICTS[c.verdict] ?? c.verdict.replaceAll('_', ' '));
	const left = groups(all.filter(c => !fit.includes(c)), why).map(same =>
		`${same[3] ? count(same.length, 'node') : list(same.map(c => c.node))}: ${why(same[0])}`);
	return p.basis && section(p.node ? `Why ${p.node}` : 'Why it waits', capital(reason(p)), '',
		table('why', 'Node|~Processor|~Waits and runs|>Expected|Why', fit.map(c => {
			const waits = (total(c) - c.run_seconds) / top, best = c === chosen && 'best';
			return [c.node, best ? h('b', c.node) : c.node, h('small', kind(c)?.brand),
				h('.track', mark('pale', waits), mark(best, c.run_seconds / top, waits)),
				h('span', {class: best}, span(total(c))), best ? 'chosen' : quiet(words(c))];
		}), 'bare'), left[0] && note(`Left out: ${left.join('; ')}.`));
}
