import type { ClientRequest } from 'node:http'
import type { RequestOptions } from 'node:https'
import { urlToHttpOptions } from 'node:url'

/**
 * Starts a request that goes straight to `url`, on a connection of its own unless `options` name an
 * agent. It avoids `http.request`, because packages such as `global-agent` wrap that function and
 * force an agent on it, which may use a proxy and ignores the cluster's CA.
 */
export function directRequest(url: string, options: RequestOptions): ClientRequest {
  const target = urlToHttpOptions(new URL(url))
  // Only a command that needs these modules should wait for them to load.
  const http = process.getBuiltinModule('node:http')
  const { Agent } = target.protocol === 'https:' ? process.getBuiltinModule('node:https') : http
  return new http.ClientRequest({ ...target, ...options, agent: options.agent ?? new Agent() })
}
