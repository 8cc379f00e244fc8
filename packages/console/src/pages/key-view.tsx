import { showKey, tryShowTuple } from '@cordillera/base'
import { useQuery } from '@tanstack/react-query'
import { FileQuestionMark, Pencil, Trash2, Weight } from 'lucide-react'
import { useState } from 'react'
import { type Entry, readEntry } from '../data/keys.js'
import { useMe } from '../data/queries.js'
import { formatBytes, formatDate, formatMs } from '../model/format.js'
import { LOCKS_KEYSPACE, type LockQueueEntry, tryReadLock } from '../model/key-tree.js'
import { ETCD_KEYSPACES, mayWrite } from '../model/rights.js'
import { Button, CopyButton, Empty, Loaded } from '../parts/basics.js'
import { dialog } from '../parts/dialog.js'
import { ValueView } from '../parts/value-view.js'
import { DeleteDialog, EditDialog, type KeyProps } from './key-editor.js'

export function KeyView({ keyspace, entryKey }: KeyProps) {
  const [wantsLarge, setWantsLarge] = useState(false)
  const query = useQuery({
    queryKey: ['keys', keyspace, 'entry', entryKey, wantsLarge],
    queryFn: () => readEntry(keyspace, entryKey, wantsLarge),
    refetchOnWindowFocus: false,
    gcTime: 0,
  })
  const entry = query.data
  // The empty key has no HTTP path.
  const isEditable = mayWrite(useMe(), keyspace.name, entryKey) && entryKey !== ''
  const lock =
    keyspace.name === LOCKS_KEYSPACE && entry?.value ? tryReadLock(entryKey, entry.value, entry.version) : undefined
  const props = { keyspace, entryKey }
  return (
    <section className="key-view" aria-label="Value">
      <header className="row">
        <h2 className="mono grow">{lock ? `Lock ${showKey(lock.name)}` : showKey(entryKey) || 'The empty key'}</h2>
        <CopyButton text={showKey(entryKey)} title="Copy the key" />
        {isEditable && entry && (
          <>
            <Button icon={Trash2} onClick={() => dialog.set(<DeleteDialog {...props} entry={entry} />)}>
              Delete
            </Button>
            <Button
              icon={Pencil}
              disabled={entry.value === undefined}
              onClick={() => dialog.set(<EditDialog {...props} entry={entry} />)}
            >
              Edit
            </Button>
          </>
        )}
      </header>
      <Loaded query={query}>
        {(entry) =>
          entry === null ? (
            <Empty icon={FileQuestionMark} title="This key does not exist">
              It may have expired, or been deleted.
            </Empty>
          ) : (
            <>
              <Facts
                entry={entry}
                tuple={tryShowTuple(entryKey)}
                lock={lock}
                isEtcd={ETCD_KEYSPACES.includes(keyspace.name)}
              />
              {entry.value === undefined ? (
                <Empty
                  icon={Weight}
                  title="This value is large"
                  action={<Button onClick={() => setWantsLarge(true)}>Load {formatBytes(entry.size)}</Button>}
                >
                  Values above 1 MiB are loaded only on request.
                </Empty>
              ) : (
                <ValueView value={lock?.value ?? entry.value} />
              )}
            </>
          )
        }
      </Loaded>
    </section>
  )
}

function Facts(props: { entry: Entry; tuple: string | undefined; lock: LockQueueEntry | undefined; isEtcd: boolean }) {
  const { entry, tuple, lock, isEtcd } = props
  const facts = {
    ...(tuple && { 'Key as a tuple': tuple }),
    ...(lock === undefined
      ? { [isEtcd ? 'Revision' : 'Version']: entry.version, Size: formatBytes(entry.size) }
      : {
          Keyspace: showKey(lock.keyspace),
          Client: showKey(lock.id),
          'Token (the lowest holds the lock)': `${lock.token}${lock.isBroken ? ', broken' : ''}`,
          TTL: formatMs(lock.ttlMs),
        }),
    // An etcd key ends with its lease, which HTTP does not report.
    ...(!isEtcd && { Expires: entry.expiresAt === undefined ? 'Never' : formatDate(entry.expiresAt) }),
  }
  return (
    <dl className="row facts">
      {Object.entries(facts).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  )
}
