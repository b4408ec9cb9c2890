// The arguments and variables in the dialog "Run now".
import {$, h, query, quiet} from './kit.js';

const field = (id, name, hint) => h('label', `${name} `, quiet(hint), h('textarea', {id, rows: 2, spellcheck: 'false'}));
const readLines = id => $(`#${id}`).value.split('\n').filter(Boolean);

export const optionFields = () => [field('args', 'Arguments', 'one on each line, added to the command'),
	field('env', 'Variables', 'NAME=value on each line')];

function parseVariable(line) {
	const cut = line.indexOf('=');
	if (cut < 1) throw Error(`"${line}" is not NAME=value`);
	return [line.slice(0, cut), line.slice(cut + 1)];
}

// Gives the submit's query. An empty field is left out, because the token may not be allowed to set it.
export function readOptions() {
	const args = readLines('args'), env = readLines('env').map(parseVariable);
	const spec = JSON.stringify({args: args[0] && args, env: env[0] && Object.fromEntries(env)});
	return query({spec: spec !== '{}' && spec}).replaceAll('+', '%20');
}
