import { Agent, request } from 'node:http'
import { connect } from 'cordillera'

/** One interface for `connect()` and HTTP. Each method rejects on failure. */
export const STORES = {
  native: ({ addresses }) => {
    const db = connect(addresses, { valueEncoding: 'buffer' })
    return {
      read: (key) => db.get(key),
      write: (key, value) => db.put(key, value),
      scan: (start, limit) => db.iterator({ gte: start, limit }).all(),
      close: () => db.close(),
    }
  },

  http: ({ urls }) => {
    const agent = new Agent({ keepAlive: true, maxSockets: Number.POSITIVE_INFINITY })
    const bases = urls.map((url) => new URL(url))
    let next = 0
    const send = (method, path, body) => {
      const { hostname, port } = bases[next++ % bases.length]
      return new Promise((resolve, reject) => {
        const sent = request({ hostname, port, path, method, agent }, (answer) => {
          const chunks = []
          answer.on('data', (chunk) => chunks.push(chunk))
          answer.on('error', reject)
          answer.on('end', () => {
            if (answer.statusCode < 300) resolve(Buffer.concat(chunks))
            else reject(new Error(`${method} ${path}: ${answer.statusCode} ${Buffer.concat(chunks)}`))
          })
        })
        sent.on('error', reject)
        sent.end(body)
      })
    }
    return {
      read: (key) => send('GET', `/v1/kv/${key}`),
      write: (key, value) => send('PUT', `/v1/kv/${key}`, value),
      scan: (start, limit) => send('GET', `/v1/kv?start=${start}&limit=${limit}`),
      close: () => agent.destroy(),
    }
  },
}
