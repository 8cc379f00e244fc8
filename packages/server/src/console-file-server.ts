import { Buffer } from 'node:buffer'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { gunzipSync } from 'node:zlib'
import { CordilleraError, type Logger } from '@cordillera/base'
import { clientError, problemOf, sendProblem } from './messages/problem.js'
import { NO_STORE } from './messages/response.js'

/** The module that the package `console` is built into. */
export interface BuiltConsole {
  readonly policy: string
  readonly files: readonly { readonly name: string; readonly type: string; readonly gzipBase64: string }[]
}

interface ServedFile {
  readonly headers: Readonly<Record<string, string>>
  readonly gzipped: Buffer
  plain?: Buffer
}

const CONSOLE_PATH = '/console/'
/** Allows no dot segments and no escapes, so that no proxy can read it as another path. */
const CONSOLE_TARGET = /^\/console(?:\/(?:\w[\w.-]*)?)?(?:\?|$)/
const ROOT_TARGET = /^\/(?:\?|$)/
/** For clients that do not follow redirects, such as curl. */
const REDIRECT_TEXT = `Cordillera's console is at ${CONSOLE_PATH}, and /v1/openapi.json describes its API.\n`
/** A name with a hash of the content, such as `console.0a1b2c3d4e.js`. */
const HASHED_NAME = /\.[\da-f]{10}\./

/** Whether the request reads a file of the console, or asks for `/`, which leads there. */
export function isConsoleVisit({ method, url = '' }: IncomingMessage): boolean {
  if (method !== 'GET' && method !== 'HEAD') return false
  return CONSOLE_TARGET.test(url) || ROOT_TARGET.test(url)
}

/** Serves the web console. Its files hold no data, so they need neither a login nor a cluster. */
export class ConsoleFileServer {
  readonly #load: () => Promise<BuiltConsole>
  readonly #logger: Logger
  /** By path. All answers share these buffers, so they need no room in the memory budget. */
  #files: Promise<Map<string, ServedFile>> | undefined

  constructor(load: () => Promise<BuiltConsole>, logger: Logger) {
    this.#load = load
    this.#logger = logger
  }

  /** Answers a request that {@link isConsoleVisit} accepts. */
  serve(res: ServerResponse, path: string): void {
    if (path.startsWith(CONSOLE_PATH)) {
      this.#send(res, path).catch((error) => sendProblem(res, problemOf(clientError(error, this.#logger))))
    } else {
      // A relative address also works behind a proxy that adds a prefix.
      const headers = { Location: 'console/', 'Content-Type': 'text/plain', 'Cache-Control': NO_STORE }
      res.writeHead(302, { ...headers, 'Content-Length': REDIRECT_TEXT.length }).end(REDIRECT_TEXT)
    }
  }

  async #send(res: ServerResponse, path: string): Promise<void> {
    this.#files ??= this.#load().then(filesByPath, (error) => {
      // Loading fails while the process has no file descriptor, so the next request tries again.
      this.#files = undefined
      throw error
    })
    const file = (await this.#files).get(path)
    if (file === undefined) {
      throw new CordilleraError('NOT_FOUND', { detail: `the console has no such file; open ${CONSOLE_PATH}` })
    }
    const takesGzip = /\bgzip\b(?!\s*;\s*q=0(?:\.0*)?\s*(?:,|$))/.test(`${res.req.headers['accept-encoding']}`)
    if (!takesGzip) file.plain ??= gunzipSync(file.gzipped)
    const body = takesGzip ? file.gzipped : file.plain!
    const coding = takesGzip && { 'Content-Encoding': 'gzip' }
    res.writeHead(200, { ...file.headers, ...coding, 'Content-Length': body.length }).end(body)
  }
}

function filesByPath({ files, policy }: BuiltConsole): Map<string, ServedFile> {
  return new Map(
    files.map(({ name, type, gzipBase64 }) => {
      const headers = {
        'Content-Type': type,
        'Content-Security-Policy': policy,
        'Cache-Control': HASHED_NAME.test(name) ? 'max-age=31536000, immutable' : 'no-cache',
        'Cross-Origin-Opener-Policy': 'same-origin',
        'Referrer-Policy': 'same-origin',
        'X-Content-Type-Options': 'nosniff',
        Vary: 'Accept-Encoding',
      }
      const path = CONSOLE_PATH + (name === 'index.html' ? '' : name)
      return [path, { headers, gzipped: Buffer.from(gzipBase64, 'base64') }]
    }),
  )
}
