// Calls jobs with AWS's JavaScript SDK and prints what it understood, for test_lambda_invoke.py.
// Arguments: the folder that holds node_modules, the endpoint, the token.
import { createRequire } from "node:module";

const [folder, endpoint, sessionToken] = process.argv.slice(2);
const { LambdaClient, InvokeCommand } = createRequire(`${folder}/`)("@aws-sdk/client-lambda");
const keys = { accessKeyId: "any", secretAccessKey: "any" };

async function call(input, options = {}) {
  const client = new LambdaClient({
    endpoint, region: "us-east-1", credentials: { ...keys, sessionToken }, ...options,
  });
  try {
    const a = await client.send(new InvokeCommand(input));
    return {
      status: a.StatusCode, body: Buffer.from(a.Payload ?? []).toString(), failed: a.FunctionError,
      version: a.ExecutedVersion, log: Buffer.from(a.LogResult ?? "", "base64").toString(),
      id: a.$metadata.requestId, attempts: a.$metadata.attempts,
    };
  } catch (e) {
    return { error: e.name, message: e.message };
  } finally {
    client.destroy();
  }
}

console.log(JSON.stringify({
  plain: await call({
    FunctionName: "arn:aws:lambda:us-east-1:123456789012:function:upper", Qualifier: "$LATEST",
    Payload: '"abc"', LogType: "Tail", ClientContext: btoa('{"custom":{}}'),
  }),
  failed: await call({ FunctionName: "fail" }),
  event: await call({ FunctionName: "upper", InvocationType: "Event" }),
  dry: await call({ FunctionName: "upper", InvocationType: "DryRun" }),
  unknown: await call({ FunctionName: "nix" }),
  stranger: await call({ FunctionName: "upper" }, { credentials: keys }),
  impatient: await call({ FunctionName: "slow" }, {
    maxAttempts: 30, requestHandler: { requestTimeout: 400, throwOnRequestTimeout: true },
  }),
}));
