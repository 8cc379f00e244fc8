import { connect } from 'cordillera'
import { Etcd3 } from 'etcd3'
import { httpSender } from '../support/http-sender.mjs'

/** As the end of an etcd range, this means "to the last key". */
const NO_END = '\0'

/** One interface for both systems and both kinds of API. Reads are linearizable in all four. */
export const STORES = {
  cordillera: {
    client(addresses) {
      const db = connect(addresses, { valueEncoding: 'buffer' })
      return {
        read: (key) => db.get(key),
        write: (key, value) => db.put(key, value),
        scan: async (start, limit) => (await db.iterator({ gte: start, limit }).all()).map(([, value]) => value),
      }
    },

    http(urls) {
      const { send } = httpSender(urls)
      return {
        read: (key) => send('GET', `/v1/kv/${key}`),
        write: (key, value) => send('PUT', `/v1/kv/${key}`, value),
        async scan(start, limit) {
          const { entries } = JSON.parse(await send('GET', `/v1/kv?start=${start}&limit=${limit}&resumable=false`))
          return entries.map(({ value }) => value)
        },
      }
    },
  },

  etcd: {
    client(hosts) {
      const { kv } = new Etcd3({ hosts })
      const range = async (key, rest) =>
        (await kv.range({ key: Buffer.from(key), ...rest })).kvs.map(({ value }) => value)
      return {
        read: async (key) => (await range(key))[0],
        write: (key, value) => kv.put({ key: Buffer.from(key), value }),
        scan: (start, limit) => range(start, { range_end: Buffer.from(NO_END), limit }),
      }
    },

    http(urls) {
      const { send } = httpSender(urls)
      const post = (call, key, rest) => send('POST', `/v3/kv/${call}`, JSON.stringify({ key: btoa(key), ...rest }))
      const range = async (key, rest) => {
        const { kvs = [] } = JSON.parse(await post('range', key, rest))
        return kvs.map(({ value }) => Buffer.from(value, 'base64'))
      }
      return {
        read: async (key) => (await range(key))[0],
        write: (key, value) => post('put', key, { value: value.toString('base64') }),
        scan: (start, limit) => range(start, { range_end: btoa(NO_END), limit }),
      }
    },
  },
}
