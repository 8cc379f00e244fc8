import { once } from 'node:events'
import { request } from 'node:http'

/** The same two calls for Cordillera and for the JSON gateway of etcd 3.4. */
export const CLIENTS = {
  cordillera: {
    put: (url, key, value) => send('PUT', `${url}/v1/kv/${key}`, value),
    watch: (url, start, end) => send('GET', `${url}/v1/watch?start=${start}&end=${end}`),
    hasEvents: (line) => JSON.parse(line).events.length > 0,
  },
  etcd: {
    put: (url, key, value) => send('POST', `${url}/v3/kv/put`, JSON.stringify({ key: btoa(key), value: btoa(value) })),
    watch: (url, start, end) =>
      send('POST', `${url}/v3/watch`, `{"create_request":{"key":"${btoa(start)}","range_end":"${btoa(end)}"}}`),
    hasEvents: (line) => JSON.parse(line).result.events !== undefined,
  },
}

/** Resolves when the headers arrive. */
async function send(method, url, body) {
  const [response] = await once(request(url, { method }).end(body), 'response')
  if (response.statusCode >= 300) throw new Error(`${method} ${url}: status ${response.statusCode}`)
  return response
}
