import { Download } from 'lucide-react'
import { useMemo, useState } from 'react'
import { type Bytes, hexDump, piecesOf, toArray, tryIndentJson, tryText } from '../model/bytes.js'
import { tryMsgpackJson } from '../model/encodings.js'
import { lineEndsOf } from '../model/line-ends.js'
import { Button, Choice, Scroll } from './basics.js'
import { ExactText, renderPieces } from './exact-text.js'

/** A browser needs seconds to lay out more than this. */
const SHOWN_BYTES_MAX = 128 * 1024

function download(value: Bytes): void {
  const href = URL.createObjectURL(new Blob([toArray(value)], { type: 'application/octet-stream' }))
  Object.assign(document.createElement('a'), { href, download: 'value.bin' }).click()
  URL.revokeObjectURL(href)
}

/**
 * Renders a value only as text nodes, so that no value can run as script. Beside a draft, it starts
 * in the draft's mode, because a copy from another view would not have the value's bytes.
 */
export function ValueView({ value, draftMode }: { value: Bytes; draftMode?: 'text' | 'hex' | undefined }) {
  const [chosen, setChosen] = useState<string>()
  const isCut = value.length > SHOWN_BYTES_MAX
  const text = useMemo(() => tryText(value)?.slice(0, SHOWN_BYTES_MAX), [value])
  const lineEnds = useMemo(() => lineEndsOf(text ?? ''), [text])
  const tokens = useMemo(() => (text === undefined || isCut ? undefined : tryIndentJson(text)), [text, isCut])
  const unpacked = useMemo(() => (isCut ? undefined : tryMsgpackJson(value)), [value, isCut])
  const unpackedTokens = useMemo(() => (unpacked === undefined ? undefined : tryIndentJson(unpacked)), [unpacked])
  // Many short values are valid MessagePack by chance, so only an object or array comes before hex.
  const binary = unpackedTokens ? ['MessagePack', 'hex'] : ['hex', ...(unpacked ? ['MessagePack'] : [])]
  const views = [...(tokens ? ['JSON'] : []), ...(text === undefined ? [] : ['text']), ...binary]
  const view =
    views.find((one) => one === chosen) ?? (draftMode && (views.includes(draftMode) ? draftMode : 'hex')) ?? views[0]!
  const content = useMemo(() => {
    if (view === 'hex') return renderPieces(hexDump(value.slice(0, SHOWN_BYTES_MAX)))
    if (view === 'text') return renderPieces(piecesOf(text!))
    const shown = view === 'JSON' ? tokens : unpackedTokens
    if (shown === undefined) return renderPieces(piecesOf(unpacked!))
    return shown.map(({ kind, text }, i) => (
      // biome-ignore lint/suspicious/noArrayIndexKey: the tokens have no other identity
      <span key={i} className={kind}>
        {kind === 'name' || kind === 'string' ? renderPieces(piecesOf(text)) : text}
      </span>
    ))
  }, [view, text, tokens, unpacked, unpackedTokens, value])
  return (
    <>
      <div className="row">
        <Choice label="Show as" options={views} value={view} onChange={setChosen} />
        <span className="grow muted">
          {view === 'text' && lineEnds !== undefined && lineEnds !== 'LF' && `Line ends: ${lineEnds}. `}
          {isCut && 'Only the beginning is shown.'}
        </span>
        <Button icon={Download} kind="quiet" onClick={() => download(value)}>
          Download
        </Button>
      </div>
      <Scroll label="Content" className="value">
        <ExactText className={view === 'MessagePack' ? 'JSON' : view}>
          {value === '' ? <span className="muted">The value is empty.</span> : content}
        </ExactText>
      </Scroll>
    </>
  )
}
