// Starts `meshwit lsp` for the scripts that are open.

const { commands, window, workspace } = require('vscode');
const { LanguageClient } = require('vscode-languageclient/node');

let client;

async function start() {
  const command = workspace.getConfiguration('meshwit').get('command');
  client = new LanguageClient(
    'meshwit',
    { command, args: ['lsp'] },
    { documentSelector: [{ language: 'meshwit' }] },
  );
  try {
    await client.start();
  } catch (reason) {
    window.showErrorMessage(
      `\`${command} lsp\` does not start: ${reason.message}. Install meshwit with its extra "editor", ` +
        'and name the command in the setting meshwit.command',
    );
  }
}

async function stop() {
  await client?.stop().catch(() => {}); // one that never started cannot stop
}

exports.activate = (context) => {
  const restart = () => stop().then(start);
  context.subscriptions.push(commands.registerCommand('meshwit.restart', restart));
  return start();
};

exports.deactivate = stop;
