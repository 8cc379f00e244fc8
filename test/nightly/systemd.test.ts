import { mkdirSync } from 'node:fs'
import { basename, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { eventually } from '../support/eventually.ts'
import { deployPath, guideBlocks, readManifest } from '../support/manifests.ts'
import { shell, startProgram } from '../support/programs.ts'
import { afterTest, scratchDirectory } from '../support/scratch.ts'

const repository = fileURLToPath(new URL('../..', import.meta.url))

/** Boots systemd in its own namespaces. Resolves to a function that runs a script in them. */
async function boot(): Promise<(script: string) => Promise<string>> {
  const directory = scratchDirectory()
  const cgroup = join((await shell('findmnt --first-only -n -t cgroup2 -o TARGET')).trim(), basename(directory))
  mkdirSync(cgroup)
  afterTest(async () => void (await eventually('the cgroup is empty', () => shell(`find ${cgroup} -type d -delete`))))
  const unshare = 'unshare --pid --kill-child --mount-proc --net --uts --ipc --cgroup'
  const command = `echo $$ > ${cgroup}/cgroup.procs; exec ${unshare} sh "$0/test/support/boot-systemd.sh" "$0" "$1"`
  const { pid } = await startProgram(directory, 'sh', ['-ec', command, repository, process.execPath])
  const init = await eventually('systemd runs', async () => Number(await shell(`pgrep -x -P ${pid} systemd`)))
  const run = (script: string) =>
    shell(`nsenter --all --target ${init} sh -ec "cd /run/scratch; $SCRIPT"`, {
      env: { PATH: '/usr/local/bin:/usr/sbin:/usr/bin', SCRIPT: script },
    })
  await eventually('systemd has booted', () => run('systemctl is-active multi-user.target'))
  return run
}

/** Creates the user and the certificates, as the unit's comment says. */
const PREPARE = `cordillera cert create certs
  ${readManifest('cordillera.service')
    .match(/(?<=^# {3})(?:useradd|install) .*/gm)!
    .join('\n')}`
const ALONE = `printf 'CORDILLERA_INIT=true\\nCORDILLERA_INITIAL_NODES=1\\n' > /etc/cordillera/environment`

const stepsOf = (heading: string): string[] =>
  guideBlocks('deploying.md', heading).map((block) => block.replace('$(npm root -g)', '/run/repository/packages'))

test('systemd rates the exposure of the unit below 3', async () => {
  const report = await shell(`systemd-analyze security --offline=true '${deployPath('cordillera.service')}'`)
  expect(Number(/Overall exposure level .*: ([\d.]+)/.exec(report)![1])).toBeLessThan(3)
})

test('a node with two processes runs in the sandbox, and asks before it stops', async () => {
  const run = await boot()
  const list = 'n1:7100,n1:7200,n1:7300'
  await run(`
    ${PREPARE}
    printf 'CORDILLERA_JOIN=${list}\\nCORDILLERA_PROCESSES=2\\n' > /etc/cordillera/environment
    for port in 7200 7300; do
      cordillera start --data $port --peer n1:$port --http n1:1$port --join ${list} --tls-dir certs/node > $port.log 2>&1 &
    done
    ${stepsOf('systemd').join('')}`)
  const status = await run('cat /proc/$(systemctl show cordillera --property MainPID --value)/status')
  expect(status).toMatch(/^CapBnd:\s0+$.*^Seccomp:\s2$/ms)

  const printed = await run(`
    export CORDILLERA_TLS_DIR=certs/admin
    cordillera kv put a sandboxed >&2
    systemctl stop cordillera
    grep -x stoppable services.log
    systemctl show cordillera --property Result
    systemctl start cordillera
    cordillera wait ready
    cordillera kv get a`)
  expect(printed.trim().split('\n')).toEqual(['stoppable', 'Result=success', 'ready', 'sandboxed'])
})

test('a node on a data disk is backed up by the timer, and restored as the guide says', async () => {
  const run = await boot()
  const [check, restore] = stepsOf('With systemd')
  const printed = await run(`
    ${PREPARE}
    ${ALONE}
    mount --mkdir -t tmpfs disk /var/lib/cordillera
    ${stepsOf('systemd').join('')}
    cordillera kv put a saved --tls-dir certs/admin
    ${stepsOf('Schedule backups')[1]}
    ${check}
    systemctl stop cordillera
    find /var/lib/cordillera -mindepth 1 -delete && systemctl start cordillera
    ${restore}
    systemctl is-active cordillera-backup.timer
    cordillera kv get a`)
  expect(printed.trim().split('\n').slice(-2)).toEqual(['active', 'saved'])
})

test('a node does not start on the root disk if its data disk is missing', async () => {
  const run = await boot()
  await run(`
    ${PREPARE}
    ${ALONE}
    printf '[Mount]\\nWhat=/missing\\nWhere=/var/lib/cordillera\\nType=ext4\\n' > /etc/systemd/system/var-lib-cordillera.mount`)
  await expect(run(stepsOf('systemd')[0]!)).rejects.toThrow('dependency')
  expect(await run('ls -A /var/lib/cordillera')).toBe('')
})

test('a backup that finds no cluster is tried again', async () => {
  const run = await boot()
  await run(`
    ${PREPARE}
    ${stepsOf('Schedule backups')[1]!.replace('systemctl start', '$& --no-block')}`)
  await eventually('systemd plans another try', () =>
    run('systemctl show cordillera-backup | grep SubState=auto-restart'),
  )
})
