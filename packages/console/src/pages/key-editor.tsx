import { duration, type KeySyntax, readField, showKey, TTL_MS_MAX, tryReadKey, tryShowTuple } from '@cordillera/base'
import { useMemo, useState } from 'react'
import { route, withParams } from '../data/browser.js'
import { isOutcomeUnknown } from '../data/http.js'
import {
  bytesParam,
  deleteEntry,
  type Entry,
  isResultOf,
  KeyConflictError,
  keyParam,
  useKeyspaces,
  type Write,
  writeEntry,
} from '../data/keys.js'
import { useMe } from '../data/queries.js'
import { type Bytes, shellKey, shellWord, showText } from '../model/bytes.js'
import { formatBytes, formatDate } from '../model/format.js'
import { mayWriteIn } from '../model/rights.js'
import { isReservedName, type Keyspace, storedKey } from '../model/spans.js'
import { Field, Notice } from '../parts/basics.js'
import { ActionDialog, dialog, type Outcome } from '../parts/dialog.js'
import { KeySyntaxChoice } from '../parts/key-syntax-choice.js'
import { KeyspaceField, ReservedNameNotice } from '../parts/keyspace-field.js'
import { draftOf, tryValueOf, type ValueDraft, ValueField } from '../parts/value-field.js'
import { ValueView } from '../parts/value-view.js'

/** A longer value would make the command too long to read. */
const COMMAND_VALUE_CHARS_MAX = 120

export interface KeyProps {
  readonly keyspace: Keyspace
  readonly entryKey: Bytes
}

const commandOf = (verb: string, { name, hashed }: Keyspace, key: Bytes): string =>
  `kv ${verb} --keyspace ${shellWord(name)}${hashed ? ' --hashed' : ''} ${key === '' ? 'KEY' : shellKey(key)}`

/** A command takes a value without escapes, so it shows only a short one that hides nothing. */
function commandValueOf({ mode, text }: ValueDraft): string {
  const isShown = mode === 'text' && text.length <= COMMAND_VALUE_CHARS_MAX && !/^-|[\n\t\ufffd]/.test(text)
  return isShown && showText(text) === text ? shellWord(text) : '< FILE'
}

const parseTtl = duration({ bareUnit: 's', min: 1, max: TTL_MS_MAX })

interface Form {
  readonly keyspace: Keyspace
  readonly keyText: string
  readonly syntax: KeySyntax
  readonly draft: ValueDraft
  readonly ttlText: string
  readonly isExpiryRemoved: boolean
}

/** What the dialog has learned from failed writes. A write may fail after the dialog was closed. */
interface Failures {
  /** The writes that may have taken effect. */
  readonly unanswered: Write[]
  conflict?: KeyConflictError
  /** The expiry of the last version that the dialog knew, before the key went missing. */
  lostExpiresAt?: number | undefined
}

interface EditProps extends KeyProps {
  readonly entry?: Entry
  /** How to show the beginning of a new key. */
  readonly syntax?: KeySyntax
  /** The state in which the dialog was closed before its draft was saved. */
  readonly reopened?: {
    readonly form: Form
    readonly failures: Failures
    readonly error: Error | undefined
  }
}

/** Without `entry`, it creates a key, and `entryKey` is the beginning of its name. */
export function EditDialog(props: EditProps) {
  const { entryKey, entry, reopened } = props
  const [initial] = useState<Form>(() => ({
    keyspace: props.keyspace,
    ...nameOf(entryKey, props.syntax),
    draft: draftOf(entry?.value ?? '', 'text'),
    ttlText: '',
    isExpiryRemoved: false,
  }))
  const [form, setForm] = useState(reopened?.form ?? initial)
  const [failures] = useState<Failures>(reopened?.failures ?? { unanswered: [] })
  const [{ conflict, lostExpiresAt }, showFailures] = useState({ ...failures })
  const change = (changes: Partial<Form>): void => setForm({ ...form, ...changes })
  const { keyspace, keyText, syntax, draft, ttlText } = form
  const parsed = tryReadKey(keyText, syntax)
  const key = parsed ?? ''
  const value = useMemo(() => tryValueOf(draft), [draft])
  // After a conflict, the write replaces the version that the dialog then shows.
  const current = conflict?.storedKey === storedKey(keyspace, key) ? conflict.current : undefined
  const replaced = current === undefined ? entry : current
  // That moment may have passed, so it cannot be kept, and the user has to choose.
  const lostExpiry = current === null ? lostExpiresAt : undefined
  const hadExpiry = (replaced?.expiresAt ?? lostExpiry) !== undefined
  const isExpiryRemoved = form.isExpiryRemoved && hadExpiry
  const needsExpiry = lostExpiry !== undefined && ttlText === '' && !isExpiryRemoved
  const isReserved = entry === undefined && isReservedName(keyspace.name)
  const { value: ttlMs, problem: ttlProblem } =
    ttlText === '' || isExpiryRemoved ? {} : readField('The expiry', ttlText, parseTtl)
  const expiresAt = ttlMs === undefined && !isExpiryRemoved ? replaced?.expiresAt : undefined
  const flags = [
    replaced ? `--if-match ${replaced.version}` : '--if-none-match',
    ttlMs !== undefined && `--ttl-ms ${ttlMs}`,
    expiresAt !== undefined && `--expires-at ${expiresAt}`,
    commandValueOf(draft),
  ]
  const hasDraft =
    value !== (entry?.value ?? '') || keyText !== initial.keyText || ttlText !== '' || isExpiryRemoved || !!conflict

  async function save(): Promise<Outcome | undefined> {
    const opened = dialog.get()
    const write = { keyspace, key, value: value!, expiresAt, ttlMs, sentAtMs: Date.now() }
    let outcome: Outcome | undefined
    try {
      await writeEntry(write, replaced?.version)
    } catch (error) {
      if (isOutcomeUnknown(error)) failures.unanswered.push(write)
      if (!(error instanceof KeyConflictError)) throw error
      const own = error.current ? await findWriterOf(error.storedKey, error.current, failures.unanswered) : undefined
      if (own === undefined || own.value !== value || own.ttlMs !== ttlMs || own.expiresAt !== expiresAt) {
        failures.conflict = error
        failures.lostExpiresAt = replaced?.expiresAt
        showFailures({ ...failures })
        throw own ? new Error('your earlier attempt was saved, but not what you have changed since') : error
      }
      outcome = { outcome: 'This value is already saved.' }
    }
    if (dialog.get() === opened) selectKey(keyspace, key)
    return outcome
  }
  function reopen(error: Error | undefined): void {
    dialog.set(<EditDialog {...props} reopened={{ form, failures, error }} />)
  }

  return (
    <ActionDialog
      title={entry === undefined ? 'New key' : `Edit ${showKey(entryKey)}`}
      effect={effectOf(replaced, current)}
      command={[commandOf('put', keyspace, key), ...flags].filter(Boolean).join(' ')}
      verb={current ? 'Overwrite' : current === null ? 'Create again' : 'Save'}
      isDangerous={!!current}
      isReady={key !== '' && value !== undefined && ttlProblem === undefined && !needsExpiry && !isReserved}
      run={save}
      reopen={hasDraft ? reopen : undefined}
      earlierError={reopened?.error}
    >
      {entry === undefined && <NameFields form={form} isValid={parsed !== undefined} onChange={change} />}
      {isReserved && <ReservedNameNotice />}
      <div className="beside">
        <ValueField draft={draft} value={value} onChange={(draft) => change({ draft })} />
        {current && <CurrentValue entry={current} draftMode={draft.mode} />}
      </div>
      {lostExpiry !== undefined && (
        <Notice tone="warning">
          The key was set to expire on {formatDate(lostExpiry)}. Give it a new expiry, or remove the expiry.
        </Notice>
      )}
      <div className="row ends">
        <Field label="Expires after, such as 90 s or 10 min">
          <input
            className="input"
            aria-invalid={ttlProblem !== undefined}
            disabled={isExpiryRemoved}
            placeholder={needsExpiry ? '' : expiresAt === undefined ? 'Never' : `Keep ${formatDate(expiresAt)}`}
            value={isExpiryRemoved ? '' : ttlText}
            onChange={({ target }) => change({ ttlText: target.value })}
          />
        </Field>
        {hadExpiry && (
          <label className="row">
            <input
              className="switch"
              type="checkbox"
              checked={isExpiryRemoved}
              onChange={({ target }) => change({ isExpiryRemoved: target.checked })}
            />
            Remove the expiry
          </label>
        )}
      </div>
      {ttlProblem && <Notice tone="neutral">{ttlProblem}.</Notice>}
    </ActionDialog>
  )
}

/** Under a filter for tuples, the beginning of the key is shown as a tuple if it is one. */
function nameOf(key: Bytes, syntax: KeySyntax = 'escaped'): Pick<Form, 'keyText' | 'syntax'> {
  const tuple = syntax === 'tuple' ? key && tryShowTuple(key) : undefined
  return tuple === undefined ? { keyText: showKey(key), syntax: 'escaped' } : { keyText: tuple, syntax }
}

/** The latest of `writes` that would have left this entry. */
async function findWriterOf(key: Bytes, entry: Entry, writes: readonly Write[]): Promise<Write | undefined> {
  for (const write of writes.toReversed())
    if (storedKey(write.keyspace, write.key) === key && (await isResultOf(write, entry))) return write
  return undefined
}

function effectOf(replaced: Entry | null | undefined, current: Entry | null | undefined): string {
  if (current) return 'Copy what you need from the stored value into yours. Overwrite then replaces only that version.'
  return replaced
    ? 'The value is written only if nobody has changed it since you loaded it.'
    : 'The key is written only if it does not exist yet.'
}

/** Shows a key on the page Keys, which keeps its switches, and its filter unless that hides the key. */
function selectKey({ name, hashed }: Keyspace, key: Bytes): void {
  const { page, params } = route.get()
  const kept = page === 'keys' || page === '' ? Object.fromEntries(params) : {}
  const prefix = bytesParam(params, 'prefix')
  // A filter for tuples matches whole parts, and 0xff continues a part.
  if (!key.startsWith(prefix) || (params.has('tuples') && key[prefix.length] === '\xff')) delete kept.prefix
  if (key < bytesParam(params, 'from')) delete kept.from
  location.assign(withParams('#/keys', { ...kept, keyspace: name, hashed, key: keyParam(key) }))
}

function NameFields(props: { form: Form; isValid: boolean; onChange(changes: Partial<Form>): void }) {
  const { form, isValid, onChange } = props
  const me = useMe()
  return (
    <>
      <div className="row">
        <Field label="Key">
          <input
            className="input mono"
            placeholder={form.syntax === 'tuple' ? '!orders! ["ada", 17]' : 'users/42. Write any byte as \\xNN.'}
            aria-invalid={!isValid}
            value={form.keyText}
            onChange={({ target }) => onChange({ keyText: target.value })}
          />
        </Field>
        <KeyspaceField
          label="Keyspace"
          choices={useKeyspaces().keyspaces.filter(({ name }) => mayWriteIn(me, name))}
          mayNameAnother={me.canWriteAll}
          value={form.keyspace}
          onChange={(keyspace) => onChange({ keyspace })}
        />
      </div>
      <KeySyntaxChoice syntax={form.syntax} isValid={isValid} onChange={(syntax) => onChange({ syntax })} />
      {form.syntax === 'escaped' && /^ | $/.test(form.keyText) && (
        <Notice tone="neutral">The key begins or ends with a space, which is a part of it.</Notice>
      )}
    </>
  )
}

/** The value of the write that came first. The store does not record who sent it. */
function CurrentValue({ entry, draftMode }: { entry: Entry; draftMode?: ValueDraft['mode'] }) {
  const { version, size, value } = entry
  return (
    <section className="current-value field" aria-label="Stored now">
      <span>Stored now, as version {version}</span>
      {value === undefined ? (
        <Notice tone="neutral">It has {formatBytes(size)}. To read it, close this dialog and load it.</Notice>
      ) : (
        <ValueView value={value} draftMode={draftMode} />
      )}
    </section>
  )
}

export function DeleteDialog({ keyspace, entryKey, entry }: KeyProps & { entry: Entry }) {
  const [current, setCurrent] = useState<Entry>()
  const { version } = current ?? entry
  async function remove(): Promise<Outcome | undefined> {
    try {
      await deleteEntry(keyspace, entryKey, version)
      return undefined
    } catch (error) {
      if (!(error instanceof KeyConflictError)) throw error
      setCurrent(error.current ?? undefined)
      if (error.current === null) return { outcome: 'The key is already gone.' }
      throw error
    }
  }
  return (
    <ActionDialog
      title={`Delete ${showKey(entryKey)}`}
      effect="The key is deleted only if nobody has changed it since you saw it. This cannot be undone."
      command={`${commandOf('del', keyspace, entryKey)} --if-match ${version}`}
      verb={current ? 'Delete anyway' : 'Delete'}
      isDangerous
      run={remove}
    >
      {current && <CurrentValue entry={current} />}
    </ActionDialog>
  )
}
