import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from 'vitest'
import { eventually } from '../support/eventually.ts'
import { composeNodes, guideBlocks } from '../support/manifests.ts'
import { makeBaseImage, type Podman, startPodman } from '../support/podman.ts'
import { shell } from '../support/programs.ts'

/** Follows the Docker guide with real containers. */
const [copyFiles, createCerts, composeUp, singleNode] = guideBlocks('deploying.md', 'Docker')
const [dockerBuild, dockerRun] = singleNode!.split(/^(?=docker run)/m)
const image = /-t (\S+)/.exec(dockerBuild!)![1]
const BUILD_TIMEOUT_MS = 1_800_000

let home: string
let directory: string
let podman: Podman

beforeAll(async () => {
  home = mkdtempSync(join(tmpdir(), 'cordillera-image-'))
  const env = { ...process.env, npm_config_prefer_offline: 'true', npm_config_audit: 'false' }
  const script = `${copyFiles}${createCerts}pwd`.replaceAll('~', home)
  const printed = await shell(script, { cwd: new URL('../..', import.meta.url), env })
  directory = printed.trim().split('\n').at(-1)!
  podman = await startPodman(directory)
  await makeBaseImage(podman)
  await podman.runOnline(dockerBuild!)
}, BUILD_TIMEOUT_MS)

beforeEach(() => podman.run('podman rm --all --force --time=0; podman volume rm --all'))

afterEach(async ({ task }) => {
  if (task.result?.state !== 'fail') return
  console.log(await podman.run('podman ps --all --quiet | xargs -r podman logs --names --tail=40 2>&1'))
})

afterAll(async () => {
  await podman?.close()
  rmSync(home, { recursive: true, force: true })
})

/** Runs the container's health check until it passes, because Podman leaves that to systemd. */
function untilHealthy(container: string): Promise<string> {
  return eventually(`${container} is healthy`, () => podman.run(`podman healthcheck run ${container}`), 120_000)
}

async function startContainer(command: string): Promise<string> {
  const container = (await podman.run(command)).trim()
  await untilHealthy(container)
  return container
}

/** Adds one to a counter through `connect()`, and returns the new count. */
async function countThrough(port: number, options: { tlsDir?: string } = { tlsDir: 'certs/admin' }): Promise<number> {
  const program = `
    import { connect } from "cordillera"
    const db = connect("127.0.0.1:${port}", ${JSON.stringify(options)})
    await db.put("count", String(Number((await db.get("count")) ?? 0) + 1))
    console.log(await db.get("count"))
    await db.close()`
  return Number(await podman.run(`node --input-type=module --eval '${program}'`))
}

async function readOverHttps(port: number): Promise<number> {
  return Number(await podman.run(`npx cordillera kv get count --endpoint 127.0.0.1:${port} --tls-dir certs/admin`))
}

/** The builds of LevelDB that the container's processes have in memory. */
async function loadedLevelDbs(container: string): Promise<string[]> {
  const maps = await podman.run(`docker exec ${container} sh -c 'cat /proc/[0-9]*/maps'`)
  return [...new Set(maps.match(/\S*(?:classic|checked).level\S*\.node$/gm))]
}

test('a single node answers on both ports, and its volume outlives a killed container', async () => {
  const first = await startContainer(dockerRun!)
  expect(await countThrough(7100)).toBe(1)
  expect(await readOverHttps(7070)).toBe(1)
  await podman.run(`docker kill ${first}; docker rm --force ${first}`)

  const second = await startContainer(dockerRun!)
  expect(await countThrough(7100)).toBe(2)
  expect(await podman.run(`docker stop ${second} >&2; docker wait ${second}`)).toBe('0\n')
})

test('a node without certificates answers on a port other than the one it advertises', async () => {
  await startContainer(`docker run -p 127.0.0.1:17100:7100 -e CORDILLERA_INSECURE=true ${image}`)
  expect(await countThrough(17100, {})).toBe(1)
})

test('a node loads only the checked LevelDB, even with as few rights as in Kubernetes', async () => {
  const restricted = 'docker run --read-only --cap-drop=ALL --security-opt=no-new-privileges'
  const container = await startContainer(dockerRun!.replace('docker run', restricted))
  expect(await countThrough(7100)).toBe(1)
  expect(await loadedLevelDbs(container)).toEqual([
    expect.stringContaining('/cordillera/dist/checked-level/prebuilds/'),
  ])
})

test('the compose file starts a cluster that answers on all ports, and survives new containers', async () => {
  const names = composeNodes().map(({ host }) => host)
  // Compose cannot build without a network, and some hosts allow fewer open files than it asks for.
  const override = { image, ulimits: { nofile: 16_384, nproc: 4_096 } }
  const services = Object.fromEntries(names.map((name) => [name, override]))
  writeFileSync(join(directory, 'compose.override.yaml'), JSON.stringify({ services }))
  const up = () => Promise.all([podman.run(composeUp!), ...names.map((name) => untilHealthy(`cordillera-${name}-1`))])

  await up()
  for (const i of names.keys()) {
    expect(await countThrough(7100 + i)).toBe(i + 1)
    expect(await readOverHttps(7070 + i)).toBe(i + 1)
  }

  const startOfOthers = () => podman.run('docker inspect -f {{.State.StartedAt}} cordillera-node-{2,3}-1')
  const before = await startOfOthers()
  await podman.run('docker compose kill node-1; docker compose rm --force node-1')
  expect(await countThrough(7101)).toBe(4)
  await podman.run('docker compose up --detach node-1')
  await untilHealthy('cordillera-node-1-1')
  expect(await startOfOthers()).toBe(before)
  // The majority now needs the new container, so it must be the same member as the old one.
  await podman.run('docker compose kill node-2')
  expect(await countThrough(7100)).toBe(5)

  await podman.run('docker compose down')
  await up()
  expect(await countThrough(7102)).toBe(6)
})
