import type { Finding } from '@cordillera/api'
import { Fragment } from 'react'
import { splitAdvice } from '../model/cluster.js'
import { capitalize, formatAge, formatRate } from '../model/format.js'
import { heatColor } from '../model/load-scale.js'
import { isSystem, type Span, showBounds } from '../model/spans.js'
import { CopyButton, IconBadge, TONE_ICONS } from './basics.js'

/** A finding may concern thousands of ranges, and its links should fit into one line. */
const LINKS_MAX = 3

/** Links to the page of a range or a node. The default label is like "range 7". */
export function IdLink({ kind, id, label }: { kind: 'range' | 'node'; id: number; label?: string }) {
  return (
    <a className="link whole" href={`#/${kind}s/${id}`}>
      {label ?? `${kind} ${id}`}
    </a>
  )
}

const HOST_AND_PORT = /^[\w.:[\]-]+$/

/**
 * Links to the console of another node. The node chooses its own address, and could add a path or
 * a login to it. Such an address is shown as plain text.
 */
export function ConsoleLink({ address }: { address: string }) {
  if (!HOST_AND_PORT.test(address)) return <span className="mono">{address}</span>
  return (
    <a className="link mono" href={`${location.protocol}//${address}/console/`}>
      {address}
    </a>
  )
}

/** The first key of a span and the key after it. An open side reads "start" or "end". */
export function Bounds({ span }: { span: Span }) {
  if (isSystem(span)) return <span className="muted">The cluster’s own data</span>
  const [start, end] = showBounds(span)
  const bound = (text: string | undefined, whenOpen: string) =>
    text === undefined ? (
      <span>{whenOpen}</span>
    ) : (
      <code className="clip" title={text}>
        {text}
      </code>
    )
  return (
    <span className="bounds">
      {bound(start, 'start')}
      <span>→</span>
      {bound(end, 'end')}
    </span>
  )
}

/** The legend of the colours for load. `top` is the rate that has the brightest one. */
export function LoadScale({ top, unit }: { top: number; unit: string }) {
  const stops = [0, 0.2, 0.4, 0.6, 0.8, 1].map(heatColor)
  return (
    <span className="key">
      <i className="swatch" />
      idle
      <i className="scale" style={{ background: `linear-gradient(90deg, ${stops})` }} />
      {formatRate(top)} {unit}/s, log scale
    </span>
  )
}

/**
 * Shows the next step of a finding, with a button to copy each command. The buttons stay within the
 * sentence, so that nobody copies a destructive command without seeing when it applies.
 */
export function Advice({ text }: { text: string }) {
  return splitAdvice(text).map((part, i) => (
    // biome-ignore lint/suspicious/noArrayIndexKey: the parts have no other identity
    <Fragment key={i}>
      {part.isCommand && (
        <CopyButton text={part.text} title="Copy the command">
          <code>{part.text}</code>
        </CopyButton>
      )}
      {!part.isCommand && (i === 0 ? capitalize(part.text) : part.text)}
    </Fragment>
  ))
}

/** The doctor's findings as one card. Their ages are counted up to `atMs`. */
export function Findings({ findings, atMs }: { findings: readonly Finding[]; atMs: number }) {
  if (findings.length === 0) return null
  return (
    <section className="card findings" aria-label="Findings">
      {findings.map(({ code, severity, title, cause, next, nodes, ranges, since }) => {
        const tone = severity === 'info' ? 'neutral' : severity
        return (
          <article key={`${code} ${title}`} data-tone={tone}>
            <IconBadge icon={TONE_ICONS[tone]} tone={tone} />
            <div>
              <h2>
                <span className="unseen">{severity}: </span>
                {title}
              </h2>
              <p className="muted">{cause}</p>
              <p className="row facts">
                <code className="toned">{code}</code>
                {since !== null && <time>for {formatAge(atMs - Date.parse(since))}</time>}
                {nodes.slice(0, LINKS_MAX).map((id) => (
                  <IdLink key={id} kind="node" id={id} />
                ))}
                {ranges.slice(0, LINKS_MAX).map((id) => (
                  <IdLink key={id} kind="range" id={id} />
                ))}
                {ranges.length > LINKS_MAX && (
                  <a className="link" href="#/ranges?attention=true">
                    and more
                  </a>
                )}
              </p>
            </div>
            <div className="advice">
              <h3>Next step</h3>
              <Advice text={next} />
            </div>
          </article>
        )
      })}
    </section>
  )
}
