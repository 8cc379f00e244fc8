import { execSync } from 'node:child_process'
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/**
 * The `prepare` script of the top level. In the temporary clone from which npm or pnpm installs a
 * git URL, it builds the published package and puts it in the top level's place. See README.md.
 */
const PACKAGE = 'packages/cordillera'
const COMMAND = 'tools/git-install/command.js'
const { npm_command, npm_config_global, npm_config_location, npm_config_user_agent = '' } = process.env

if (isTemporaryClone()) {
  // npm would leave a link to the clone, delete the clone, and report success.
  if (npm_config_global === 'true' || npm_config_location === 'global') {
    refuse('npm cannot install this git URL globally. Run "npm pack URL", and then "npm install -g" with that file.')
  }
  build()
  replaceTopLevel()
} else if (npm_command === 'pack') {
  refuse('The top level is not the package. Run "npm pack --workspace cordillera".')
}

/** Files are overwritten only in the folders into which npm, pnpm 10 and pnpm 12 clone. */
function isTemporaryClone() {
  const folder = process.cwd().replaceAll('\\', '/')
  if (/\/_cacache\/tmp\/git-clone\w+$/.test(folder)) return true
  return npm_config_user_agent.startsWith('pnpm/') && /\/(?:tmp\/_tmp_\w+|\.tmp\w{6})$/.test(folder)
}

/** @param {string} message */
function refuse(message) {
  console.error(message)
  process.exit(1)
}

function build() {
  // pnpm lets NODE_ENV=production leave out the tools.
  if (!existsSync('node_modules/rolldown')) execSync('npm ci --include=dev --ignore-scripts', { stdio: 'inherit' })
  execSync('npm run --silent build', { stdio: 'inherit' })
}

function replaceTopLevel() {
  for (const name of readdirSync(PACKAGE).filter((one) => one !== 'node_modules')) {
    rmSync(name, { recursive: true, force: true })
    cpSync(join(PACKAGE, name), name, { recursive: true })
  }
  // npm may link the command that the top level named before this script ran.
  writeFileSync(COMMAND, "#!/usr/bin/env node\nimport '../../cordillera.js'\n")
  // The scripts would look for the top level two folders further up.
  const { scripts, ...manifest } = JSON.parse(readFileSync('package.json', 'utf8'))
  manifest.files.push(COMMAND)
  writeFileSync('package.json', `${JSON.stringify(manifest, null, 2)}\n`)
}
