import { spawnSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'

/** `npm run build` compiles the changed packages in dependency order. It prints only errors. */
const args = ['--no-install', 'turbo', 'run', 'build', '--ui=stream', '--output-logs=errors-only']
const { status, stdout, stderr, error } = spawnSync('npx', args, {
  cwd: fileURLToPath(new URL('../..', import.meta.url)),
  env: { ...process.env, TURBO_TELEMETRY_DISABLED: '1' },
  encoding: 'utf8',
  shell: process.platform === 'win32',
})
if (status !== 0) console.error(error?.message ?? stdout + stderr)
process.exitCode = status ?? 1
