import { Check, CircleAlert, Copy, Info, LoaderCircle, type LucideIcon, TriangleAlert } from 'lucide-react'
import { type ButtonHTMLAttributes, type ReactNode, useEffect, useState } from 'react'
import { ApiRequestError } from '../data/http.js'
import type { Tone } from '../model/cluster.js'
import { capitalize, formatAge } from '../model/format.js'

interface Children {
  readonly children?: ReactNode
}

export const TONE_ICONS: Record<Tone, LucideIcon> = {
  neutral: Info,
  good: Check,
  warning: TriangleAlert,
  critical: CircleAlert,
}

export function PageHead(props: { title: string; lead?: ReactNode; emblem?: ReactNode } & Children) {
  return (
    <header className="page-head">
      {props.emblem}
      <div className="grow">
        <h1>{props.title}</h1>
        <p>{props.lead}</p>
      </div>
      <div className="row">{props.children}</div>
    </header>
  )
}

export function Card({ title, tools, children }: { title: string; tools?: ReactNode } & Children) {
  return (
    <section className="card">
      <header className="card-head">
        <h2>{title}</h2>
        {tools}
      </header>
      {children}
    </section>
  )
}

/** Lets the keyboard scroll content that is larger than its card. */
export function Scroll({ label, className = '', children }: { label: string; className?: string } & Children) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: a scrolling region needs the focus
    <section className={`scroll ${className}`} aria-label={label} tabIndex={0}>
      {children}
    </section>
  )
}

interface ButtonProps extends ButtonHTMLAttributes<HTMLButtonElement> {
  readonly icon?: LucideIcon
  readonly kind?: 'plain' | 'quiet' | 'primary' | 'danger'
}

/** A button without children shows only its icon, and needs a `title`. */
export function Button({ icon: Icon, kind = 'plain', children, ...rest }: ButtonProps) {
  return (
    <button type="button" className={`button ${children === undefined ? 'icon' : kind}`} {...rest}>
      {Icon && <Icon />}
      {children}
    </button>
  )
}

export function Choice<T extends string>(props: {
  label: string
  options: readonly T[]
  value: T
  onChange(value: T): void
}) {
  return (
    <fieldset className="choice" aria-label={props.label}>
      {props.options.map((option) => (
        <button key={option} type="button" aria-pressed={option === props.value} onClick={() => props.onChange(option)}>
          {capitalize(option)}
        </button>
      ))}
    </fieldset>
  )
}

export function Field({ label, children }: { label: string } & Children) {
  return (
    // biome-ignore lint/a11y/noLabelWithoutControl: the child is the control
    <label className="field">
      <span>{label}</span>
      {children}
    </label>
  )
}

export function Badge({ tone, label }: { tone: Tone; label: string }) {
  return (
    <span className="badge" data-tone={tone}>
      {label}
    </span>
  )
}

export function IconBadge({ icon: Icon, tone, isLarge }: { icon: LucideIcon; tone: Tone; isLarge?: boolean }) {
  return (
    <span className={isLarge ? 'emblem large' : 'emblem'} data-tone={tone}>
      <Icon className={Icon === LoaderCircle ? 'spin' : ''} />
    </span>
  )
}

export function Stat({ label, note, children }: { label: string; note?: string | undefined } & Children) {
  return (
    <div>
      <dt>{label}</dt>
      <dd>
        {children} {note && <small>{note}</small>}
      </dd>
    </div>
  )
}

/** Says what would fill an empty place. */
export function Empty(props: { icon: LucideIcon; title: string; action?: ReactNode } & Children) {
  return (
    <div className="empty">
      <IconBadge icon={props.icon} tone="neutral" />
      <strong>{props.title}</strong>
      <p>{props.children}</p>
      {props.action}
    </div>
  )
}

export function Notice({ tone, children }: { tone: Tone } & Children) {
  const Icon = TONE_ICONS[tone]
  return (
    <div className="notice" data-tone={tone} role={tone === 'critical' ? 'alert' : undefined}>
      <Icon />
      <div className="grow">{children}</div>
    </div>
  )
}

/** Shows the server's own error text. */
export function Failure({ error, tone = 'critical', children }: { error: Error; tone?: Tone } & Children) {
  return (
    <Notice tone={tone}>
      {capitalize(error.message).replace(/\.?$/, '.')}{' '}
      {error instanceof ApiRequestError && <code className="toned">{error.code}</code>} {children}
    </Notice>
  )
}

/** The time since a moment on the browser's clock. It counts on by itself. */
export function Age({ sinceMs }: { sinceMs: number }) {
  const [, setTick] = useState(0)
  useEffect(() => {
    const timer = setInterval(() => setTick((tick) => tick + 1), 1_000)
    return () => clearInterval(timer)
  }, [])
  return <span aria-live="off">{formatAge(Date.now() - sinceMs)}</span>
}

interface Answer<T> {
  readonly data: T | undefined
  readonly error: Error | null | undefined
  readonly receivedAtMs?: number
  /** The request for a newer answer has been waiting for seconds. */
  readonly isLate?: boolean
}

/** Says why a query has no newer answer, and how old the last one is. Empty while all is well. */
export function QueryNotice({ query: { data, error, receivedAtMs, isLate } }: { query: Answer<unknown> }) {
  const age = data !== undefined && receivedAtMs !== undefined && (
    <>
      What you see is <Age sinceMs={receivedAtMs} /> old.
    </>
  )
  if (!error) return isLate && age && <Notice tone="neutral">Waiting for the cluster. {age}</Notice>
  return (
    <Failure error={error} tone="warning">
      {age}
    </Failure>
  )
}

/** Renders the latest answer of a query, and says so if a newer one could not be had. */
export function Loaded<T>(props: { query: Answer<T>; children(data: T): ReactNode }) {
  const { data, error } = props.query
  return (
    <>
      <QueryNotice query={props.query} />
      {data !== undefined && props.children(data)}
      {data === undefined && !error && (
        <div className="empty muted" role="status" aria-label="Loading" aria-busy>
          <LoaderCircle className="spin" />
        </div>
      )}
    </>
  )
}

/** Browsers offer the clipboard API only over HTTPS and on loopback. */
async function copy(text: string, near: Element): Promise<void> {
  if (isSecureContext) return navigator.clipboard.writeText(text)
  const field = Object.assign(document.createElement('textarea'), { value: text, className: 'unseen' })
  near.after(field)
  field.select()
  document.execCommand('copy')
  field.remove()
}

/** With children, it is a chip within a sentence. */
export function CopyButton({ text, title, children }: { text: string; title: string } & Children) {
  const [isCopied, setCopied] = useState(false)
  useEffect(() => {
    const timer = isCopied ? setTimeout(() => setCopied(false), 1_500) : undefined
    return () => clearTimeout(timer)
  }, [isCopied])
  return (
    <button
      type="button"
      className={children === undefined ? 'button icon' : 'chip'}
      title={isCopied ? 'Copied' : title}
      onClick={({ currentTarget }) =>
        copy(text, currentTarget).then(
          () => setCopied(true),
          () => setCopied(false),
        )
      }
    >
      {children}
      {isCopied ? <Check /> : <Copy />}
    </button>
  )
}

export function Command({ text }: { text: string }) {
  return (
    <div className="command">
      <code>{text}</code>
      <CopyButton text={text} title="Copy the command" />
    </div>
  )
}

export function Brand() {
  return (
    <a className="brand" href="#/">
      <img src="icon.svg" alt="" width={24} height={24} />
      Cordillera
    </a>
  )
}
