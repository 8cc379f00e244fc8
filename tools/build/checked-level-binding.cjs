'use strict'
// Cordillera's replacement for `binding.js` of `classic-level`. It loads one exact file and searches
// nowhere else, because a stock binary would work too, but without verifying what it reads.
// If that fails, it exports only `failure`, since `connect()` and most commands need no LevelDB.
const { existsSync } = require('node:fs')
const { basename, join, resolve } = require('node:path')

const { platform, arch } = process

/** No file of `classic-level` has such a name, so a bundle beside its `prebuilds` cannot load one. */
function prebuiltName() {
  if (platform === 'darwin') return 'darwin-x64+arm64/checked-level.node'
  let tag = ''
  if (arch === 'arm64') tag = '.armv8'
  else if (platform === 'linux' && existsSync('/etc/alpine-release')) tag = '.musl'
  return `${platform}-${arch}/checked-level${tag}.node`
}

function load() {
  const compiled = join(__dirname, 'compiled', `checked-level.${platform}-${arch}.node`)
  const addon = { exports: {} }
  // Unlike `require`, bundlers leave this call alone.
  process.dlopen(addon, existsSync(compiled) ? compiled : join(__dirname, 'prebuilds', prebuiltName()))
  return addon.exports
}

/** In a bundle, `__dirname` is missing, is the bundle's folder, or is a path on another machine. */
function isBundled() {
  return typeof __dirname !== 'string' || basename(__dirname) !== 'checked-level' || !existsSync(__dirname)
}

/** @param {unknown} cause */
function remedy(cause) {
  if (isBundled()) {
    return (
      'a bundle cannot contain the LevelDB of Cordillera. Keep "cordillera" external instead of "classic-level" ' +
      '(for esbuild, --external:cordillera), and install it beside the bundle. ' +
      'See "Bundlers" in cordillera/docs/classic-level.md'
    )
  }
  const script = resolve(__dirname, '../../deploy/build-checked-leveldb.mjs')
  return (
    `no binary of LevelDB loads on this ${platform}-${arch} system (${cause}). ` +
    `Install Python 3, make and a C++ compiler, and compile one with: node "${script}"`
  )
}

try {
  module.exports = load()
} catch (cause) {
  module.exports = { failure: { detail: remedy(cause), cause } }
}
