import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync, writeFileSync } from 'node:fs'
import { Agent } from 'node:https'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { bin } from '../../tools/local-cluster.ts'
import { send } from './http-client.ts'
import { kubernetesNodes } from './manifests.ts'

const PODS = kubernetesNodes(5)
const POLL_MS = 500

export const podAddress = (ordinal: number): string => `127.0.77.${ordinal + 1}`

export interface FakeKubeletOptions {
  readonly apiUrl: string
  /** Holds `certs`. It gets a script `POD.sh` that runs `cordillera` as that pod would. */
  readonly directory: string
  /** Called after a pod's hook, and before its SIGTERM. */
  beforeStop(ordinal: number): Promise<void>
}

/**
 * Runs the pods of `kubernetes.yaml` as processes, each with a loopback address. Like a kubelet, it
 * reports their readiness, and runs the pre-stop hook for at most the grace period.
 */
export class FakeKubelet {
  /** The ordinals of the pods that run, and have not finished their hook. */
  readonly serving = new Set<number>()
  readonly #options: FakeKubeletOptions
  readonly #children: ChildProcess[] = []
  readonly #closing = new AbortController()
  readonly #loops: Promise<void>[]

  constructor(options: FakeKubeletOptions) {
    this.#options = options
    writeFileSync(join(options.directory, 'hosts'), PODS.map(({ host }, i) => `${podAddress(i)} ${host}\n`).join(''))
    this.#loops = PODS.map((_, ordinal) =>
      this.#runPods(ordinal).catch((error) => {
        if (!this.#closing.signal.aborted) throw error
      }),
    )
  }

  async close(): Promise<void> {
    this.#closing.abort()
    await Promise.all(this.#children.map((child) => child.kill('SIGKILL') && once(child, 'exit')))
    await Promise.all(this.#loops)
  }

  /** Runs each pod that has this ordinal, one after the other. */
  async #runPods(ordinal: number): Promise<never> {
    const name = `cordillera-${ordinal}`
    const path = `pods/${name}`
    for (;;) {
      let pod = await this.#poll(path)
      if (pod === undefined) continue
      await this.#api(`${path}/binding`, 'POST', { metadata: { name }, target: { name: `worker-${ordinal}` } })
      const claim = await this.#api(`persistentvolumeclaims/data-${name}`)
      const node = this.#start(ordinal, claim.metadata.uid)
      const exited = once(node, 'exit')
      this.serving.add(ordinal)
      for (; pod.metadata.deletionTimestamp === undefined; pod = await this.#poll(path)) {
        const status = await probe(ordinal, pod.spec.containers[0].readinessProbe.httpGet.path)
        if (pod.status.conditions?.[0].type === 'Ready' && pod.status.conditions[0].status === status) continue
        const conditions = [{ type: 'Ready', status, lastTransitionTime: new Date() }]
        await this.#api(`${path}/status`, 'PATCH', {
          status: { phase: 'Running', podIP: podAddress(ordinal), conditions },
        })
      }
      await once(this.#exec(ordinal, PODS[ordinal]!.hook, 1_000 * pod.metadata.deletionGracePeriodSeconds), 'exit')
      this.serving.delete(ordinal)
      await this.#options.beforeStop(ordinal)
      node.kill('SIGTERM')
      await exited
      await this.#api(path, 'DELETE', { gracePeriodSeconds: 0 })
    }
  }

  #start(ordinal: number, claimId: string): ChildProcess {
    const { args, volume } = PODS[ordinal]!
    const address = podAddress(ordinal)
    // A private /etc/hosts stands in for the DNS of the headless service.
    const script = `export CORDILLERA_TLS_DIR=certs/node CORDILLERA_ENDPOINT=${address}:7070
      exec unshare --mount sh -c 'mount --bind hosts /etc/hosts && exec "$@"' - '${process.execPath}' '${bin}' "$@"`
    writeFileSync(join(this.#options.directory, `cordillera-${ordinal}.sh`), script)
    const localArgs = args.map((arg) => arg.replace('0.0.0.0', address).replace(volume, claimId))
    // With many ranges, any two pods are likely to share one. Only the initial nodes accept the
    // flag.
    return this.#exec(ordinal, ordinal < 3 ? [...localArgs, '--initial-ranges=16'] : localArgs)
  }

  #exec(ordinal: number, args: readonly string[], timeoutMs?: number): ChildProcess {
    this.#closing.signal.throwIfAborted()
    const { directory: cwd } = this.#options
    const log = openSync(join(cwd, `cordillera-${ordinal}.log`), 'a')
    const child = spawn('sh', [`cordillera-${ordinal}.sh`, ...args], {
      cwd,
      stdio: ['ignore', log, log],
      timeout: timeoutMs,
    })
    closeSync(log)
    this.#children.push(child)
    return child
  }

  async #poll(path: string) {
    await pause(POLL_MS, undefined, { signal: this.#closing.signal })
    return this.#api(path)
  }

  async #api(path: string, method = 'GET', content?: object) {
    const headers = { 'content-type': method === 'PATCH' ? 'application/merge-patch+json' : 'application/json' }
    const url = `${this.#options.apiUrl}/api/v1/namespaces/default/${path}`
    const answer = await fetch(url, { method, headers, ...(content && { body: JSON.stringify(content) }) })
    const text = await answer.text()
    if (answer.status === 404) return undefined
    if (!answer.ok) throw new Error(`${method} ${path}: ${text}`)
    return JSON.parse(text)
  }
}

/** A kubelet does not verify certificates either. */
const agent = new Agent({ rejectUnauthorized: false, keepAlive: true })

async function probe(ordinal: number, path: string): Promise<'True' | 'False'> {
  const answer = await send(`https://${podAddress(ordinal)}:7070`, path, { agent }).catch(() => undefined)
  return answer?.status === 200 ? 'True' : 'False'
}
