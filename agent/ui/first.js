// Stands for the overview in a new cluster. Each step ticks itself off.
import {bytes, copy, count, h, icon, link, maybe, note, sum, title} from './kit.js';

export default async function (status, runs, jobs) {
	const [first] = (await maybe('images?cluster=true')).images ?? [];
	const {tenant = ''} = status.cluster, image = first?.tag ? `${first.repository}:${first.tag}` : `${tenant}busybox:1`;
	const sha = /busybox/.test(image) ? ['busybox', 'sha256sum'] : ['sha256sum'];
	const push = ['Push an image', first && `${image} is here: ${bytes(first.size_bytes)}.`,
		'Any image of Docker or podman will do. agent push also takes an OCI archive or a root file system.',
		`docker pull busybox:1 && docker save busybox:1 | agent push -${tenant && ` ${tenant}busybox:1`}`];
	const run = ['Run it', runs && link('runs', `${count(runs, 'run')} so far.`),
		'Standard input is its payload, standard output its result.',
		`echo hello | agent submit --wait ${tenant ? jobs[0]?.name ?? `${tenant}sum` : `${image} ${sha.join(' ')}`}`];
	const apply = ['Make it a job', jobs[0] && `${jobs[0].name} is a job.`,
		'A job has a name. A schedule, a web hook, an event or a sensor can start it.',
		`echo '{ "name": "${tenant}sum", "image": "${image}", "command": ${JSON.stringify(sha)} }' | agent apply -f -`];
	const steps = tenant ? [push, apply, run] : [push, run, apply]; // a tenant may run only jobs
	const due = steps.find(([, done]) => !done);
	return () => h('.narrow', title(runs ? 'The first run is there' : 'Ready for the first run',
		`This cluster has ${count(sum(status.nodes, n => n.slots), 'slot')}. Three commands, and this page follows along.`),
	h('ol.steps', steps.map(step => {
		const [name, done, words, command] = step;
		return h('li', icon(done ? 'succeeded' : step === due && 'running'), h('', h('h2', name),
			note(done || words), !done && h('.command', h('code', command), copy('Copy', command))));
	})), note('After a dozen runs the cluster knows where a job runs best, and this page shows it.'));
}
