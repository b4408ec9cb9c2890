// The images of the node that was asked.
import {action, bytes, count, enc, get, h, jobLink, list, maybe, more, quiet, send, table, time, title}
	from './kit.js';

export default async function (_, q) {
	const [all, {jobs = []}] = await Promise.all([get('images'), maybe('jobs?limit=1000', 20)]);
	const limit = +q.limit || 100;
	return () => [title(`${count(all.images.length, 'image')} on this node`,
		all.limit_bytes && `They take ${bytes(all.bytes)} of ${bytes(all.limit_bytes)}.`),
	h('section', table('images', 'Image|>Size|~Needs|Used by|>~Last used|>Actions', all.images.slice(0, limit).map(i => {
		const name = i.repository + (i.tag ? `:${i.tag}` : `@${i.digest}`), p = i.programs ?? {};
		const users = jobs.filter(j => j.image === name || `${j.image}:latest` === name);
		return [name, name, bytes(i.size_bytes), quiet(list([p.arch, p.x86_64_level > 1 && `x86-64-v${p.x86_64_level}`])),
			[users.slice(0, 3).map((j, n) => [n && ', ', jobLink(j.name)]), users[3] && ` and ${users.length - 3} more`],
			quiet(time(i.last_used_at)), action(name, 'Remove', {right: 'push', kind: 'plain', busy: 'Removing',
				ask: `Remove ${name}, which ${count(users.length, 'job')} use${users.length === 1 ? 's' : ''}?`,
				run: () => send(`images/${i.repository}?tag=${enc(i.tag || i.digest)}`, null, 'DELETE')})];
	}))), all.images[limit] && more(`images?limit=${limit + 100}`)];
}
