// Functions that the component exports. The entry module that build/bundle.ts generates calls `exportAuth` or `exportAcl`.

import type { AclPlugin } from "../acl.ts";
import type { AuthPlugin, Authenticator, Outcome } from "../auth.ts";
import { createAuthorizer, liftClient, liftQuestion, lowerAnswer } from "../internal/acl.ts";
import { createAuthenticator, liftRequest, lowerOutcome, resume } from "../internal/auth.ts";
import { connect, writeLog } from "../internal/host.ts";
import type * as wit from "../internal/wit.ts";
import { describeException } from "./exception.ts";

interface PluginInterface {
  describe(): string;
  configure(config: string): void;
}

interface AuthInterface {
  authenticate(request: wit.Request): wit.Outcome;
  resume(request: wit.Request, state: Uint8Array, data: Uint8Array): wit.Outcome;
}

interface AclInterface {
  authorize(client: wit.Client, questions: wit.Question[]): wit.Answer[];
}

export function exportAuth(definition: AuthPlugin<unknown>, manifest: string, imports: wit.Imports): [PluginInterface, AuthInterface] {
  requireKind(definition, "auth", "defineAuth");
  const [plugin, call] = instance(manifest, imports, (config) => createAuthenticator(definition, config));
  const decide = (handler: (authenticator: Authenticator) => Outcome): wit.Outcome =>
    call((authenticator) => lowerOutcome(authenticator, handler(authenticator)));
  const auth: AuthInterface = {
    authenticate: (request) => decide((authenticator) => authenticator.authenticate(liftRequest(request))),
    resume: (request, state, data) => decide((authenticator) => resume(authenticator, liftRequest(request), state, data)),
  };
  return [plugin, auth];
}

export function exportAcl(definition: AclPlugin<unknown>, manifest: string, imports: wit.Imports): [PluginInterface, AclInterface] {
  requireKind(definition, "acl", "defineAcl");
  const [plugin, call] = instance(manifest, imports, (config) => createAuthorizer(definition, config));
  const acl: AclInterface = {
    authorize: (who, questions) =>
      call((authorizer) => {
        const client = liftClient(who);
        return questions.map((question) => lowerAnswer(authorizer.authorize(client, liftQuestion(question))));
      }),
  };
  return [plugin, acl];
}

function requireKind(definition: { kind: string } | undefined, kind: string, define: string): void {
  if (definition?.kind === kind) return;
  throw new TypeError(`plugin.json has the kind "${kind}", so src/plugin.ts needs \`export default ${define}(...)\``);
}

/** Returns the interface `plugin`, and a function that runs a call with the handlers that `configure` has created. */
function instance<Handlers>(
  manifest: string,
  imports: wit.Imports,
  create: (config: unknown) => Handlers,
): [PluginInterface, <Result>(body: (handlers: Handlers) => Result) => Result] {
  let handlers: Handlers;
  const plugin: PluginInterface = {
    describe: () => manifest,
    configure(config) {
      connect(imports);
      try {
        handlers = create(JSON.parse(config));
      } catch (error) {
        // A thrown string is the error value of the WIT function.
        // eslint-disable-next-line @typescript-eslint/only-throw-error
        throw describeException(error).toWellFormed();
      }
    },
  };
  function call<Result>(body: (handlers: Handlers) => Result): Result {
    try {
      return body(handlers);
    } catch (error) {
      writeLog("error", `uncaught exception, failing the call: ${describeException(error)}`);
      // The engine traps, so the broker counts a fault and replaces the instance.
      // eslint-disable-next-line @typescript-eslint/only-throw-error
      throw "the plugin has logged an exception";
    }
  }
  return [plugin, call];
}
