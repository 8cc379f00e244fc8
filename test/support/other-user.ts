import { once } from 'node:events'
import { connect as connectHttp2 } from 'node:http2'
import { connect } from 'cordillera'

/**
 * A client that tests run as another user. It prints as JSON what each of its arguments gets:
 * `connect ADDRESS`, `grpc URL`, or an HTTP method and a URL.
 */
const requests = process.argv.slice(2)

async function outcomeOf(method: string, target: string): Promise<string> {
  if (method === 'connect') {
    const db = connect(target)
    const outcome = await db.get('secret').catch((error) => `${error.cause?.code} ${error.message}`)
    await db.close()
    return String(outcome)
  }
  if (method === 'grpc') {
    const session = connectHttp2(target)
    const call = session.request({
      ':method': 'POST',
      ':path': '/etcdserverpb.KV/Range',
      'content-type': 'application/grpc',
    })
    // A frame with the request for the key "a".
    const [headers] = await once(call.end(Uint8Array.of(0, 0, 0, 0, 3, 10, 1, 97)), 'response')
    session.destroy()
    return `${headers['grpc-status'] ?? 0} ${decodeURI(headers['grpc-message'] ?? '')}`
  }
  const answer = await fetch(target, { method, ...(method !== 'GET' && { body: '{"key":"YQ=="}' }) })
  return `${answer.status} ${(await answer.text()).slice(0, 500)}`
}

const outcomes: string[] = []
for (const request of requests) outcomes.push(await outcomeOf(...(request.split(' ') as [string, string])))
console.log(JSON.stringify(outcomes))
