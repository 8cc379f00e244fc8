import { duration, type KeySyntax, readField, showKey, TTL_MS_MAX, tryReadKey } from '@cordillera/base'
import { useMemo, useState } from 'react'
import { route, withParams } from '../data/browser.js'
import { deleteEntry, type Entry, KeyConflictError, keyParam, useKeyspaces, writeEntry } from '../data/keys.js'
import { useMe } from '../data/queries.js'
import { type Bytes, shellKey, shellWord, showText } from '../model/bytes.js'
import { formatBytes, formatDate } from '../model/format.js'
import { mayWriteIn } from '../model/rights.js'
import { type Keyspace, storedKey } from '../model/spans.js'
import { Field, Notice } from '../parts/basics.js'
import { ActionDialog, dialog } from '../parts/dialog.js'
import { KeySyntaxChoice } from '../parts/key-syntax-choice.js'
import { KeyspaceField } from '../parts/keyspace-field.js'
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

interface EditProps extends KeyProps {
  readonly entry?: Entry
  /** The state in which the dialog was closed before its draft was saved. */
  readonly reopened?: {
    readonly form: Form
    readonly conflict: KeyConflictError | undefined
    readonly error: Error | undefined
  }
}

/** Without `entry`, it creates a key, and `entryKey` is the beginning of its name. */
export function EditDialog(props: EditProps) {
  const { entryKey, entry, reopened } = props
  const [initial] = useState<Form>(() => ({
    keyspace: props.keyspace,
    keyText: showKey(entryKey),
    syntax: 'escaped',
    draft: draftOf(entry?.value ?? '', 'text'),
    ttlText: '',
    isExpiryRemoved: false,
  }))
  const [form, setForm] = useState(reopened?.form ?? initial)
  const [conflict, setConflict] = useState(
    reopened?.error instanceof KeyConflictError ? reopened.error : reopened?.conflict,
  )
  const change = (changes: Partial<Form>): void => setForm({ ...form, ...changes })
  const { keyspace, keyText, syntax, draft, ttlText } = form
  const parsed = tryReadKey(keyText, syntax)
  const key = parsed ?? ''
  const value = useMemo(() => tryValueOf(draft), [draft])
  // After a conflict, the write replaces the version that the dialog then shows.
  const current = conflict?.storedKey === storedKey(keyspace, key) ? conflict.current : undefined
  const replaced = current === undefined ? entry : current
  const isExpiryRemoved = form.isExpiryRemoved && replaced?.expiresAt !== undefined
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

  async function save(): Promise<undefined> {
    const opened = dialog.get()
    try {
      await writeEntry(keyspace, key, value!, { version: replaced?.version, expiresAt, ttlMs })
    } catch (error) {
      if (error instanceof KeyConflictError) setConflict(error)
      throw error
    }
    if (dialog.get() === opened) selectKey(keyspace, key)
  }
  function reopen(error: Error | undefined): void {
    dialog.set(<EditDialog {...props} reopened={{ form, conflict, error }} />)
  }

  return (
    <ActionDialog
      title={entry === undefined ? 'New key' : `Edit ${showKey(entryKey)}`}
      effect={effectOf(replaced, current)}
      command={[commandOf('put', keyspace, key), ...flags].filter(Boolean).join(' ')}
      verb={current ? 'Overwrite' : current === null ? 'Create again' : 'Save'}
      isDangerous={!!current}
      isReady={key !== '' && value !== undefined && ttlProblem === undefined}
      run={save}
      reopen={hasDraft ? reopen : undefined}
      earlierError={reopened?.error}
    >
      {entry === undefined && <NameFields form={form} isValid={parsed !== undefined} onChange={change} />}
      <div className="beside">
        <ValueField draft={draft} value={value} onChange={(draft) => change({ draft })} />
        {current && <CurrentValue entry={current} />}
      </div>
      <div className="row ends">
        <Field label="Expires after, such as 90 s or 10 min">
          <input
            className="input"
            aria-invalid={ttlProblem !== undefined}
            disabled={isExpiryRemoved}
            placeholder={expiresAt === undefined ? 'Never' : `Keep ${formatDate(expiresAt)}`}
            value={isExpiryRemoved ? '' : ttlText}
            onChange={({ target }) => change({ ttlText: target.value })}
          />
        </Field>
        {replaced?.expiresAt !== undefined && (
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

function effectOf(replaced: Entry | null | undefined, current: Entry | null | undefined): string {
  if (current) return 'Copy what you need from the stored value into yours. Overwrite then replaces only that version.'
  return replaced
    ? 'The value is written only if nobody has changed it since you loaded it.'
    : 'The key is written only if it does not exist yet.'
}

/** Shows a key on the page Keys, which keeps its filter and its switches. */
function selectKey({ name, hashed }: Keyspace, key: Bytes): void {
  const { page, params } = route.get()
  const kept = page === 'keys' || page === '' ? Object.fromEntries(params) : {}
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
    </>
  )
}

/** The value of the write that came first. The store does not record who sent it. */
function CurrentValue({ entry: { version, size, value } }: { entry: Entry }) {
  return (
    <section className="current-value field" aria-label="Stored now">
      <span>Stored now, as version {version}</span>
      {value === undefined ? (
        <Notice tone="neutral">It has {formatBytes(size)}. To read it, close this dialog and load it.</Notice>
      ) : (
        <ValueView value={value} />
      )}
    </section>
  )
}

export function DeleteDialog({ keyspace, entryKey, entry }: KeyProps & { entry: Entry }) {
  const [current, setCurrent] = useState<Entry | null>()
  const { version } = current ?? entry
  async function remove(): Promise<undefined> {
    try {
      await deleteEntry(keyspace, entryKey, version)
    } catch (error) {
      if (error instanceof KeyConflictError) setCurrent(error.current)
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
      isReady={current !== null}
      run={remove}
    >
      {current && <CurrentValue entry={current} />}
    </ActionDialog>
  )
}
