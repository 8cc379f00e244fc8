import { join } from 'node:path'
import { certSettings, flagOf, loadCaDirectory, resolveSettings } from '@cordillera/runtime'
import type { Command } from 'commander'
import type { CommandFlags, CommandIo } from '../command-context.js'

/** Adds the `cert` commands that write files. They need no cluster. */
export function addCertCommands(cert: Command, io: CommandIo): void {
  const issuing = (name: string, description: string): Command => {
    const command = cert.command(`${name} <DIR>`).description(description)
    for (const [setting, help] of Object.entries(certSettings))
      command.option(`${flagOf(setting)} <${help.argument}>`, help.description)
    return command
  }
  issuing('create', 'create a CA and all certificates').action(async (directory, flags) => {
    await (await loadCaDirectory()).createCertificates(directory, optionsOf(flags))
    io.out(`Created a CA and certificates.\n${whereToCopy(directory)}`)
  })
  issuing('renew', 'issue new certificates from the same CA').action(async (directory, flags) => {
    await (await loadCaDirectory()).renewCertificates(directory, optionsOf(flags))
    io.out(`Renewed the certificates. Nodes load them without a restart.\n${whereToCopy(directory)}`)
  })
  issuing('new-ca', 'replace the CA, and keep trusting the old one').action(async (directory, flags) => {
    await (await loadCaDirectory()).replaceCa(directory, optionsOf(flags))
    io.out(`Created a new CA and certificates. The old ones still work.\n${whereToCopy(directory)}`)
    io.out(
      `When cordillera cert show --cluster lists the new issuer for every node, run:\n  cordillera cert retire-ca ${directory}\n`,
    )
  })
  const retire = cert.command('retire-ca <DIR>').description('stop trusting the old CA')
  retire.action(async (directory) => {
    await (await loadCaDirectory()).retireCa(directory)
    io.out(`Removed the old CA from every ca.crt.\n${whereToCopy(directory)}`)
  })
}

function optionsOf(flags: CommandFlags) {
  return resolveSettings(certSettings, { flags, environment: {}, file: {} }, [])
}

function whereToCopy(directory: string): string {
  return `
  ${join(directory, 'node')}    copy it to every node, for cordillera start --tls-dir
  ${join(directory, 'admin')}   for administrators: export CORDILLERA_TLS_DIR=${join(directory, 'admin')}
  ${join(directory, 'client')}  for applications; it contains no secret
  ${join(directory, 'ca.key')}  keep it offline; only the cert commands need it

`
}
