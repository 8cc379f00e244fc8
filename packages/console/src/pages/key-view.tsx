import { duration, type KeySyntax, readField, showKey, TTL_MS_MAX, tryReadKey, tryShowTuple } from '@cordillera/base'
import { useQuery } from '@tanstack/react-query'
import { Download, FileQuestionMark, Pencil, Trash2, Weight } from 'lucide-react'
import { useMemo, useState } from 'react'
import { deleteEntry, type Entry, keysHref, readEntry, writeEntry } from '../data/keys.js'
import { useMe } from '../data/queries.js'
import {
  type Bytes,
  fromText,
  hexDump,
  shellKey,
  shellWord,
  showText,
  toArray,
  toHex,
  tryEditableText,
  tryFromHex,
  tryIndentJson,
  tryText,
} from '../model/bytes.js'
import { tryMsgpackJson } from '../model/encodings.js'
import { formatBytes, formatDate, formatMs } from '../model/format.js'
import { LOCKS_KEYSPACE, type LockQueueEntry, tryReadLock } from '../model/key-tree.js'
import { ETCD_KEYSPACES, mayWrite } from '../model/rights.js'
import type { Keyspace } from '../model/spans.js'
import { Button, Choice, CopyButton, Empty, Field, Loaded, Notice, Scroll } from '../parts/basics.js'
import { ActionDialog, dialog } from '../parts/dialog.js'
import { KeySyntaxChoice } from '../parts/key-syntax-choice.js'

/** A browser needs seconds to lay out more than this. */
const SHOWN_BYTES_MAX = 128 * 1024
/** A longer value would make the command too long to read. */
const COMMAND_VALUE_CHARS_MAX = 120

interface KeyProps {
  readonly keyspace: Keyspace
  readonly entryKey: Bytes
}

const commandOf = (verb: string, { name, hashed }: Keyspace, key: Bytes): string =>
  `kv ${verb} --keyspace ${shellWord(name)}${hashed ? ' --hashed' : ''} ${key === '' ? 'KEY' : shellKey(key)}`

export function KeyView({ keyspace, entryKey }: KeyProps) {
  const [wantsLarge, setWantsLarge] = useState(false)
  const query = useQuery({
    queryKey: ['keys', keyspace, 'entry', entryKey, wantsLarge],
    queryFn: () => readEntry(keyspace, entryKey, wantsLarge),
    refetchOnWindowFocus: false,
    gcTime: 0,
  })
  const entry = query.data
  // Changing a lock by hand would let two holders work at once. The empty key has no HTTP path.
  const isEditable = mayWrite(useMe(), keyspace.name, entryKey) && keyspace.name !== LOCKS_KEYSPACE && entryKey !== ''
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
                <Value value={lock?.value ?? entry.value} />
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

function download(value: Bytes): void {
  const href = URL.createObjectURL(new Blob([toArray(value)], { type: 'application/octet-stream' }))
  Object.assign(document.createElement('a'), { href, download: 'value.bin' }).click()
  URL.revokeObjectURL(href)
}

/** Renders a value only as text nodes, so that no value can run as script. */
function Value({ value }: { value: Bytes }) {
  const [chosen, setChosen] = useState<string>()
  const isCut = value.length > SHOWN_BYTES_MAX
  const text = useMemo(() => tryText(value)?.slice(0, SHOWN_BYTES_MAX), [value])
  const tokens = useMemo(() => (text === undefined || isCut ? undefined : tryIndentJson(text)), [text, isCut])
  const unpacked = useMemo(() => (isCut ? undefined : tryMsgpackJson(value)), [value, isCut])
  const unpackedTokens = useMemo(() => (unpacked === undefined ? undefined : tryIndentJson(unpacked)), [unpacked])
  // Many short values are valid MessagePack by chance, so only an object or array comes before hex.
  const binary = unpackedTokens ? ['MessagePack', 'hex'] : ['hex', ...(unpacked ? ['MessagePack'] : [])]
  const views = [...(tokens ? ['JSON'] : []), ...(text === undefined ? [] : ['text']), ...binary]
  const view = views.find((one) => one === chosen) ?? views[0]!
  const content = useMemo(() => {
    if (view === 'hex') return hexDump(value.slice(0, SHOWN_BYTES_MAX))
    if (view === 'text') return showText(text!)
    const shown = view === 'JSON' ? tokens : unpackedTokens
    if (shown === undefined) return showText(unpacked!)
    return shown.map(({ kind, text }, i) => (
      // biome-ignore lint/suspicious/noArrayIndexKey: the tokens have no other identity
      <span key={i} className={kind}>
        {text}
      </span>
    ))
  }, [view, text, tokens, unpacked, unpackedTokens, value])
  return (
    <>
      <div className="row">
        <Choice label="Show as" options={views} value={view} onChange={setChosen} />
        <span className="grow muted">{isCut && 'Only the beginning is shown.'}</span>
        <Button icon={Download} kind="quiet" onClick={() => download(value)}>
          Download
        </Button>
      </div>
      <Scroll label="Content" className="value">
        <pre className={view === 'MessagePack' ? 'JSON' : view}>
          {value === '' ? <span className="muted">The value is empty.</span> : content}
        </pre>
      </Scroll>
    </>
  )
}

const parseTtl = duration({ bareUnit: 's', min: 1, max: TTL_MS_MAX })

/** Without `entry`, it creates a key, and `entryKey` is the beginning of its name. */
export function EditDialog({ keyspace, entryKey, entry }: KeyProps & { entry?: Entry }) {
  const [keyText, setKeyText] = useState(showKey(entryKey))
  const [ttlText, setTtlText] = useState('')
  const [draft, setDraft] = useState(() => draftOf(entry?.value ?? '', 'text'))
  const [syntax, setSyntax] = useState<KeySyntax>('escaped')
  const parsed = tryReadKey(keyText, syntax)
  const key = parsed ?? ''
  const value = useMemo(() => (draft.mode === 'text' ? fromText(draft.text) : tryFromHex(draft.text)), [draft])
  const { value: ttlMs, problem: ttlProblem } = ttlText === '' ? {} : readField('The expiry', ttlText, parseTtl)
  const expiresAt = ttlMs === undefined ? entry?.expiresAt : undefined
  const isShort = draft.mode === 'text' && draft.text.length <= COMMAND_VALUE_CHARS_MAX && !/^-|\n/.test(draft.text)
  const flags = [
    entry === undefined ? '--if-none-match' : `--if-match ${entry.version}`,
    ttlMs !== undefined && `--ttl-ms ${ttlMs}`,
    expiresAt !== undefined && `--expires-at ${expiresAt}`,
    isShort ? shellWord(draft.text) : '< FILE',
  ]
  return (
    <ActionDialog
      title={entry === undefined ? 'New key' : `Edit ${showKey(entryKey)}`}
      effect={
        entry === undefined
          ? 'The key is written only if it does not exist yet.'
          : 'The value is written only if nobody has changed it since you loaded it.'
      }
      command={[commandOf('put', keyspace, key), ...flags].filter(Boolean).join(' ')}
      verb="Save"
      isReady={key !== '' && value !== undefined && ttlProblem === undefined}
      run={async () => {
        await writeEntry(keyspace, key, value!, { version: entry?.version, expiresAt, ttlMs })
        if (entry === undefined) location.assign(keysHref(keyspace, { key }))
        return undefined
      }}
    >
      {entry === undefined && (
        <Field label="Key">
          <input
            className="input mono"
            placeholder={syntax === 'tuple' ? '!orders! ["ada", 17]' : 'users/42. Write any byte as \\xNN.'}
            aria-invalid={parsed === undefined}
            value={keyText}
            onChange={({ target }) => setKeyText(target.value)}
          />
        </Field>
      )}
      {entry === undefined && <KeySyntaxChoice syntax={syntax} isValid={parsed !== undefined} onChange={setSyntax} />}
      <Field label="Value">
        <textarea
          className="input mono"
          spellCheck={false}
          aria-invalid={value === undefined}
          value={draft.text}
          onChange={({ target }) => setDraft({ ...draft, text: target.value })}
        />
      </Field>
      {value === undefined && <Notice tone="neutral">Hex needs pairs of the digits 0–9 and a–f.</Notice>}
      <div className="row ends">
        <Field label="Expires after, such as 90 s or 10 min">
          <input
            className="input"
            aria-invalid={ttlProblem !== undefined}
            placeholder={entry?.expiresAt === undefined ? 'Never' : `Keep ${formatDate(entry.expiresAt)}`}
            value={ttlText}
            onChange={({ target }) => setTtlText(target.value)}
          />
        </Field>
        <Choice
          label="Edit as"
          options={['text', 'hex']}
          value={draft.mode}
          onChange={(mode) => value !== undefined && setDraft(draftOf(value, mode))}
        />
      </div>
      {ttlProblem && <Notice tone="neutral">{ttlProblem}.</Notice>}
    </ActionDialog>
  )
}

/** A value that a text field would damage is edited as hex. */
function draftOf(value: Bytes, wanted: 'text' | 'hex'): { mode: 'text' | 'hex'; text: string } {
  const text = wanted === 'text' ? tryEditableText(value) : undefined
  return text === undefined ? { mode: 'hex', text: toHex(value) } : { mode: 'text', text }
}

function DeleteDialog({ keyspace, entryKey, entry: { version } }: KeyProps & { entry: Entry }) {
  return (
    <ActionDialog
      title={`Delete ${showKey(entryKey)}`}
      effect="The key is deleted only if nobody has changed it since you loaded it. This cannot be undone."
      command={`${commandOf('del', keyspace, entryKey)} --if-match ${version}`}
      verb="Delete"
      isDangerous
      run={() => deleteEntry(keyspace, entryKey, version).then(() => undefined)}
    />
  )
}
