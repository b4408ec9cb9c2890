// The frame: addresses, the loop of updates, signing in.
import {$, action, answers, app, capital, choice, clock, follow, get, h, icon, link, note, now, patch, said,
	setToken, shown, title, token} from './kit.js';
import {find} from './keys.js';
import events from './events.js';
import images from './images.js';
import job from './job.js';
import jobs from './jobs.js';
import nodes from './nodes.js';
import overview from './overview.js';
import run from './run.js';
import runs from './runs.js';
import triggers from './triggers.js';
import worker from './workers.js';

const LISTS = {overview, runs, jobs, nodes, triggers, images, events,
	more: () => () => [title('More'), h('nav.rows', {'aria-label': 'More'},
		Object.keys(LISTS).slice(4, 7).map(name => link(name, capital(name))))]};
const ONES = {runs: run, jobs: job, nodes, workers: worker};
let view, timer, turn = 0, seen, due, input = Date.now(), drawn, refusal, proxied, identity;

function address() {
	const [path, rest] = location.hash.replace(/^#(run|job|worker)\//, '#/$1s/').slice(2).split('?');
	const [page, name = ''] = path.split('/');
	return {path, page: page || 'overview', name, q: Object.fromEntries(new URLSearchParams(rest))};
}

const signIn = () => h('form.narrow', {onsubmit(e) {
	e.preventDefault();
	const text = $('#token').value.trim();
	refusal = !/^[!-~]+$/.test(text) && 'That is no token.';
	refusal ? draw() : setToken(text, true);
}}, title('Sign in', 'This cluster asks for a token. It stays in this browser until its tabs close.'),
h('label', 'Token', h('input', {id: 'token', type: 'password', autocomplete: 'off',
	'aria-describedby': 'refusal'})),
h('p.bad', {id: 'refusal', role: 'alert'}, refusal), h('button.main', 'Sign in'));

function explainRefusal({status, message}) {
	if (status !== 401) return message;
	return /has expired/.test(message) ? 'This token has expired. An admin makes a new one with agent token create.'
		: 'The cluster does not know this token.';
}

// Behind a proxy that adds the login, loading the page leads to the company's sign-in page.
const proxyRefusal = e => () => [title(e.status === 401 ? 'Your login has ended' : 'Your login has no access',
	e.status === 403 && `${capital(e.message)}.`),
h('button.main', {onclick: () => location.reload()}, e.status === 401 ? 'Log in again' : 'Try again')];

// Ends the sign-in, after the refusal `e` or at the user's wish. Once the page has had data, it shows and fetches
// nothing more, and the next sign-in loads it anew: so no module's state can reach another user.
function refuse(e) {
	if (app.isOver) return;
	const byProxy = e && !token() && (proxied || e.status === 403);
	if (e && token()) refusal = explainRefusal(e);
	sessionStorage.clear();
	turn++;
	clearTimeout(timer);
	answers.clear();
	Object.assign(app, {me: null, trouble: '', dialog: null, isOver: app.hasData});
	$('dialog').close();
	$('dialog').replaceChildren();
	view = Object.assign(byProxy ? proxyRefusal(e) : signIn, {path: '?'});
	draw();
}

function draw() {
	const {page} = address();
	app.stream = [];
	patch($('header'), [h('.bar', link('', h('img', {src: 'ui/icon.svg', alt: ''}), 'agent'),
		h('nav', {'aria-label': 'Pages'}, Object.keys(LISTS).map(p => choice(p, p === page, capital(p)))),
		token() && action('out', 'Sign out', {kind: 'plain', run: () => setToken('', true)}),
		!token() && app.me?.name && h('span.quiet.who', {title: app.me.name}, app.me.name.replace(/^[^:]*:/, '')),
		h('button.search', {onclick: find}, icon('find'), h('span', 'Find a run, job, node'), h('kbd', '/'))),
	app.trouble && h('p.strip', icon('warn'), h('span', {role: 'alert'}, app.trouble,
		seen && ` What you see is from ${clock(seen, 8)}.`),
	` Next try in ${Math.max(1, Math.ceil((due - Date.now()) / 1000))} s.`)]);
	patch($('main'), [h('', {key: view?.path}, view?.())]);
	if ($('dialog').open) app.dialog();
	follow(...document.hidden ? [] : app.stream);
	document.title = `${$('h1')?.textContent ?? 'No answer'} - agent`;
	if (drawn !== view?.path) {
		if (drawn !== undefined || view === signIn) ($('#token') ?? $('h1')).focus();
		drawn = view.path;
		scrollTo(0, history.state ?? 0);
	}
}

async function load({page, name, q}) {
	const pages = name ? ONES : LISTS, sent = token();
	try {
		const me = await get('me', 10).catch(e => {
			if (e.status === 403 && token() === sent) refuse(e);
			throw e;
		});
		if (app.isOver || token() !== sent) throw Error('The sign-in has changed.');
		if ((identity ??= me.name ?? '') !== (me.name ?? '')) { // a proxy has another user's login now
			refuse({status: 401});
			return location.reload();
		}
		Object.assign(app, {me, hasData: true});
		proxied = !sent && !!me.name;
		if (!Object.hasOwn(pages, page)) throw URIError('There is no such page');
		return await pages[page](decodeURIComponent(name), q);
	} catch (e) {
		if (token() && token() !== sent) throw e; // a later update has the new token
		if (e.status === 401) throw e; // call() has ended the sign-in
		if (!(e.status < 429 || e instanceof URIError)) throw e;
		const kind = page.slice(0, -1), unknown = e.status === 404 && name;
		return () => [title(unknown ? `There is no ${kind} ${decodeURIComponent(name)}` : capital(e.message),
			unknown && /run|worker/.test(kind) && 'It may be older than what the cluster keeps.'),
		note(unknown && LISTS[page] ? link(page, `All ${page}`) : link('', 'Overview'))];
	}
}

async function update() {
	const mine = ++turn, at = address();
	clearTimeout(timer);
	if (document.hidden || app.isOver) return draw();
	const next = await load(at).catch(e => e);
	if (mine !== turn) return;
	const wait = Date.now() - input > 300000 ? 10000 : next instanceof Error ? 4000 : 2000;
	due = Date.now() + wait;
	timer = setTimeout(update, wait);
	app.trouble = next instanceof Error && (next.status ? `${capital(next.message)}.`.replace('..', '.')
		: `${location.host} does not answer.`);
	if (!app.trouble) {
		view = Object.assign(next, {path: at.path});
		seen = now();
	}
	draw();
}

app.draw = draw;
app.refuse = refuse;
app.update = () => (answers.clear(), app.me = token() ? app.me : null, update());
onhashchange = () => {
	shown.clear();
	said.clear();
	if (answers.size > 500) answers.clear();
	update();
};
addEventListener('scrollend', () => drawn === address().path && history.replaceState(scrollY, '')); // for Back
onresize = () => view && draw(); // the graph of a pipeline is laid out for the width
onpointermove = onkeyup = () => input = Date.now();
document.onvisibilitychange = update;
setInterval(() => app.trouble && draw(), 1000);
setTimeout(update, token() ? 0 : 50); // an open tab may hand its token over meanwhile
