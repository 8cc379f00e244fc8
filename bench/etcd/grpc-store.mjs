import { Etcd3 } from 'etcd3'

/** The part of the `abstract-level` API that `native/client.mjs` needs for puts and gets. */
export function connect(urls) {
  const { kv } = new Etcd3({ hosts: urls })
  const put = (key, value) => kv.put({ key: Buffer.from(key), value })
  return {
    put,
    get: async (key) => (await kv.range({ key: Buffer.from(key) })).kvs[0]?.value,
    /** Not atomic. It only writes the keys before the measurements. */
    batch: (operations) => Promise.all(operations.map(({ key, value }) => put(key, value))),
  }
}
