import { setTimeout as pause } from 'node:timers/promises'
import { expect } from 'vitest'
import { eventually } from './eventually.ts'
import { afterTest } from './scratch.ts'

export interface KubernetesObject {
  metadata: {
    name: string
    resourceVersion: string
    labels?: Record<string, string>
    ownerReferences?: { kind: string }[]
    continue?: string
    remainingItemCount?: number
  }
  spec: Record<string, unknown>
  /** Only in a list. */
  items: KubernetesObject[]
  /** Only in an error. */
  code?: number
}

const isTransient = (status = 0): boolean => status === 429 || status >= 500

/** Calls the API of Kubernetes. Like its controllers, it repeats the requests that an outage fails. */
export class KubernetesClient {
  readonly #url: string
  /** How often each error has made it repeat a request. */
  readonly repeats: Record<string, number> = {}

  constructor(url: string) {
    this.#url = url
  }

  send(method: string, path: string, request?: object) {
    const headers = { 'content-type': method === 'PATCH' ? 'application/merge-patch+json' : 'application/json' }
    let attempts = 0
    return eventually(`${method} ${path}`, async () => {
      attempts++
      const answer = await fetch(this.#url + path, { method, headers, body: request ? JSON.stringify(request) : null })
      const [status, body] = [answer.status, JSON.parse(await answer.text())]
      if (!isTransient(status)) return { status, body: body as KubernetesObject, wasRepeated: attempts > 1 }
      const reason = `${status} ${body.message.replace(/\d{4,}/g, 'N')}`
      this.repeats[reason] = (this.repeats[reason] ?? 0) + 1
      throw new Error(reason)
    })
  }

  get(path: string) {
    return this.#succeed('GET', path)
  }

  patch(path: string, changes: object) {
    return this.#succeed('PATCH', path, changes)
  }

  label(path: string, labels: object) {
    return this.patch(path, { metadata: { labels } })
  }

  async create(path: string, name: string, fields: object = {}): Promise<void> {
    await this.#succeed('POST', path, { metadata: { name }, ...fields }, 409)
  }

  async delete(path: string): Promise<void> {
    await this.#succeed('DELETE', path, undefined, 404)
  }

  async revision(path: string): Promise<string> {
    return (await this.get(`${path}?limit=1`)).metadata.resourceVersion
  }

  /** Reads all pages, and checks how many items each says are left. */
  async list(path: string, limit = 500, afterFirstPage?: () => Promise<void>): Promise<KubernetesObject[]> {
    let page = await this.get(`${path}?limit=${limit}`)
    const { items } = page
    const total = () => items.length + (page.metadata.remainingItemCount ?? 0)
    const announced = total()
    await afterFirstPage?.()
    while (page.metadata.continue) {
      page = await this.get(`${path}?limit=${limit}&continue=${page.metadata.continue}`)
      items.push(...page.items)
      expect(total()).toBe(announced)
    }
    return items
  }

  /** Returns a list that grows with each event. The watch resumes, but it never lists again. */
  watch(path: string, since: string) {
    const events: { type: string; object: KubernetesObject }[] = []
    const stop = new AbortController()
    afterTest(() => stop.abort())
    const read = async (): Promise<void> => {
      const from = events.at(-1)?.object.metadata.resourceVersion ?? since
      const answer = await fetch(`${this.#url}${path}?watch=1&resourceVersion=${from}`, { signal: stop.signal })
      if (!answer.ok) return
      let rest = ''
      for await (const chunk of answer.body!.pipeThrough(new TextDecoderStream())) {
        const lines = (rest + chunk).split('\n')
        rest = lines.pop()!
        events.push(...lines.map((line) => JSON.parse(line)).filter(({ object }) => !isTransient(object.code)))
      }
    }
    void (async () => {
      while (!stop.signal.aborted && events.at(-1)?.type !== 'ERROR') await Promise.allSettled([read(), pause(1_000)])
    })()
    return events
  }

  /** A repeated request gets `doneStatus` if an earlier attempt has taken effect. */
  async #succeed(method: string, path: string, request?: object, doneStatus?: number): Promise<KubernetesObject> {
    const { status, body, wasRepeated } = await this.send(method, path, request)
    if (status < 300 || (wasRepeated && status === doneStatus)) return body
    throw new Error(`${method} ${path}: ${JSON.stringify(body)}`)
  }
}
