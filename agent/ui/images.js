// The cluster's images, and the jobs that need them.
import {action, by, bytes, count, enc, get, h, jobLink, list, more, nameNodes, quiet, send, table, time, title, without}
	from './kit.js';

const nameImage = i => i.repository + (i.tag ? `:${i.tag}` : `@${i.digest}`);
const linkJobs = jobs => [jobs.slice(0, 3).map((name, n) => [n && ', ', jobLink(name)]),
	jobs[3] && ` and ${jobs.length - 3} more`];

const askToRemove = (name, jobs, built) => [
	`Remove ${name}, which ${count(jobs.length, 'job')} name${jobs.length === 1 ? 's' : ''}?`,
	built[0] && `It is the base of ${count(built.length, 'job')}. A job with code needs its base at each apply.`,
].filter(Boolean).join(' ');

// A tag is removed in the whole cluster, but an image without a tag only at the node that is asked.
function describeImage(i, node) {
	const name = nameImage(i), {programs: p = {}, jobs = [], base_of: built = [], nodes = []} = i;
	return [name, name, bytes(i.size_bytes), quiet(bytes(i.shared_bytes)),
		quiet(list([p.arch, p.x86_64_level > 1 && `x86-64-v${p.x86_64_level}`])), quiet(nameNodes({names: nodes})),
		[linkJobs(jobs), built[0] && h('small', 'base of ', linkJobs(built))], quiet(time(i.last_used_at)),
		(i.tag || nodes.includes(node)) && action(name, 'Remove', {right: 'push', kind: 'plain', busy: 'Removing',
			ask: askToRemove(name, jobs, built),
			run: () => send(`images/${i.repository}?tag=${enc(i.tag || i.digest)}`, null, 'DELETE')})];
}

export default async function (_, q) {
	const all = await get('images?cluster=true', 4);
	const limit = +q.limit || 100, images = all.images.toSorted(by(i => -i.size_bytes));
	return () => [title(count(images.length, 'image'),
		all.limit_bytes && `Those on this node take ${bytes(all.bytes)} of ${bytes(all.limit_bytes)}.`),
	h('section', without(all), table('images', 'Image|>Size|>~Shared|~Needs|~Nodes|Jobs|>~Last used|>Actions',
		images.slice(0, limit).map(i => describeImage(i, all.node)))),
	images[limit] && more(`images?limit=${limit + 100}`)];
}
