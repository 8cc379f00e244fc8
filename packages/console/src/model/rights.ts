import type { Whoami } from '@cordillera/api'
import { type Bytes, fromBase64url, fromText } from './bytes.js'
import { LOCKS_KEYSPACE } from './key-tree.js'

/** These functions only decide what the page offers. The server checks every request. */

/** Only etcd clients may write these. */
export const ETCD_KEYSPACES = ['cordillera.etcd', 'cordillera.etcd-meta']

export const prefixOf = ({ prefix, encoding }: Whoami['grants'][number]): Bytes =>
  encoding === undefined ? fromText(prefix) : fromBase64url(prefix)

/** True if the user's grant of this prefix matches whole parts, so that a scan of it must too. */
export const isGrantedByParts = (me: Whoami, keyspace: string, prefix: Bytes): boolean =>
  me.grants.some((grant) => grant.wholeParts && grant.keyspace === keyspace && prefixOf(grant) === prefix)

/** The prefixes of a keyspace that the user may read or write, without those that others cover. */
export function grantedPrefixes(me: Whoami, access: 'read' | 'write', keyspace: string): Bytes[] {
  // Changing a lock by hand would let two holders work at once.
  if (access === 'write' && [...ETCD_KEYSPACES, LOCKS_KEYSPACE].includes(keyspace)) return []
  if (access === 'read' ? me.canReadAll : me.canWriteAll) return ['']
  const prefixes = me.grants.flatMap((grant) => {
    if (access === 'write' && grant.access !== 'write') return []
    const prefix = prefixOf(grant)
    if (grant.keyspace === keyspace) return [prefix]
    // A grant also covers the locks of its keys.
    return keyspace === LOCKS_KEYSPACE ? [`${grant.keyspace}\x00${prefix}`] : []
  })
  return [...new Set(prefixes)]
    .filter((one) => !prefixes.some((other) => other !== one && one.startsWith(other)))
    .sort()
}

export const mayWrite = (me: Whoami, keyspace: string, key: Bytes): boolean =>
  grantedPrefixes(me, 'write', keyspace).some((prefix) => key.startsWith(prefix))

export const mayWriteIn = (me: Whoami, keyspace: string): boolean => grantedPrefixes(me, 'write', keyspace).length > 0

/** The prefixes to scan for all keys that begin with `prefix` and that the user may read. */
export const readablePrefixes = (me: Whoami, keyspace: string, prefix: Bytes): Bytes[] =>
  grantedPrefixes(me, 'read', keyspace).flatMap((granted) => {
    if (prefix.startsWith(granted)) return [prefix]
    return granted.startsWith(prefix) ? [granted] : []
  })

export const mayReadKeys = (me: Whoami): boolean => me.canReadAll || me.grants.length > 0
