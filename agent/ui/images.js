// The images of the node that was asked.
import {action, by, bytes, count, enc, get, h, jobLink, list, maybe, more, quiet, send, table, time, title}
	from './kit.js';

const nameImage = i => i.repository + (i.tag ? `:${i.tag}` : `@${i.digest}`);
const usesImage = (job, i) => job.image_digest === i.digest || job.image.endsWith(`@${i.digest}`)
	|| [job.image, `${job.image}:latest`].includes(nameImage(i));

// A job's document does not name the base of its code. Only the shared layers hint at one.
const askToRemove = (i, n) => `Remove ${nameImage(i)}, which ${count(n, 'job')} name${n === 1 ? 's' : ''}?${
	i.shared_bytes ? " Other images share its layers: if it is the base of a job's code, the next apply needs it." : ''}`;

function describeImage(i, jobs) {
	const name = nameImage(i), p = i.programs ?? {}, users = jobs.filter(j => usesImage(j, i));
	return [name, name, bytes(i.size_bytes), quiet(bytes(i.shared_bytes)),
		quiet(list([p.arch, p.x86_64_level > 1 && `x86-64-v${p.x86_64_level}`])),
		[users.slice(0, 3).map((j, n) => [n && ', ', jobLink(j.name)]), users[3] && ` and ${users.length - 3} more`],
		quiet(time(i.last_used_at)), action(name, 'Remove', {right: 'push', kind: 'plain', busy: 'Removing',
			ask: askToRemove(i, users.length),
			run: () => send(`images/${i.repository}?tag=${enc(i.tag || i.digest)}`, null, 'DELETE')})];
}

export default async function (_, q) {
	const [all, {jobs = []}] = await Promise.all([get('images'), maybe('jobs?limit=1000', 20)]);
	const limit = +q.limit || 100, images = all.images.toSorted(by(i => -i.size_bytes));
	return () => [title(`${count(images.length, 'image')} on this node`,
		all.limit_bytes && `They take ${bytes(all.bytes)} of ${bytes(all.limit_bytes)}.`),
	h('section', table('images', 'Image|>Size|>~Shared|~Needs|Named by|>~Last used|>Actions',
		images.slice(0, limit).map(i => describeImage(i, jobs)))), images[limit] && more(`images?limit=${limit + 100}`)];
}
