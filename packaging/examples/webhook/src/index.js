// Summarises a push to GitHub. The request's body is on stdin, and what is printed is the run's output.
import { json } from "node:stream/consumers";
import { z } from "zod";

const Push = z.object({
  repository: z.object({ full_name: z.string() }),
  commits: z.array(z.object({ id: z.string(), message: z.string() })),
});

const push = Push.parse(await json(process.stdin));
console.log(`${process.env.HOOK_X_GITHUB_EVENT} to ${push.repository.full_name}`);
for (const { id, message } of push.commits) {
  console.log(`${id.slice(0, 7)} ${message.split("\n")[0]}`);
}
