import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { eventually } from './eventually.ts'
import { readManifest } from './manifests.ts'
import { shell } from './programs.ts'

const pathOf = (name: string): string => fileURLToPath(new URL(name, import.meta.url))

/** Lets scripts use the guide's commands as printed. But `docker run` returns at once. */
const DOCKER = `docker() {
  case $1 in
    build) podman build --layers --format=docker --isolation=chroot --network=host --pull-never "\${@:2}" ;;
    compose) docker-compose --host=unix:///run/podman.sock "\${@:2}" ;;
    run) podman run --detach "\${@:2}" ;;
    *) podman "$@" ;;
  esac
}`

export interface Podman {
  /** Runs a script in the private network in which containers publish their ports. */
  run(script: string): Promise<string>
  /** Runs a script in the host's network, where it can download packages. */
  runOnline(script: string): Promise<string>
  close(): Promise<void>
}

/**
 * Starts Podman in its own namespaces, as a stand-in for Docker. Scripts run in `directory`. The
 * images are there too, unless `TEST_IMAGE_STORE` names a directory that keeps them between runs.
 */
export async function startPodman(directory: string): Promise<Podman> {
  const store = process.env.TEST_IMAGE_STORE ?? join(directory, 'store')
  const namespaces = ['--pid', '--kill-child', '--mount-proc', '--net']
  const child = spawn('unshare', [...namespaces, 'sh', pathOf('boot-podman.sh'), store], { stdio: 'inherit' })
  const init = await eventually('Podman listens', async () =>
    Number(await shell(`init=$(pgrep -P ${child.pid}); test -S /proc/$init/root/run/podman.sock; echo $init`)),
  )
  const enter = (flags: string) => (script: string) =>
    shell(`nsenter --target ${init} --mount --pid ${flags} bash --norc -ec "$SCRIPT"`, {
      env: { ...process.env, SCRIPT: `${DOCKER}\ncd '${directory}'\n${script}` },
    })
  async function close(): Promise<void> {
    // `unshare` then exits only after all processes of the namespace have.
    process.kill(init, 'SIGTERM')
    await once(child, 'exit')
  }
  return { run: enter('--net'), runOnline: enter(''), close }
}

/** Makes the Dockerfile's base image, unless the store has it. */
export async function makeBaseImage(podman: Podman): Promise<void> {
  const [image, major] = /node:(\d+)-slim/.exec(readManifest('Dockerfile'))!
  await podman.runOnline(`podman image exists ${image} || sh '${pathOf('make-base-image.sh')}' ${major}`)
}
