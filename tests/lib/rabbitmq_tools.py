"""RabbitMQ's command names, as links to the programs under test."""
import os
import subprocess

from warren import build

TOOLS = "rabbitmqctl rabbitmq-diagnostics rabbitmq-queues rabbitmq-streams rabbitmq-upgrade rabbitmq-plugins"


class Tools:
    """The tools find their node through its configuration file, as they do on a real host."""

    def __init__(self, directory, conf, env=None, wrap=()):
        self.bin, self.wrap = os.path.join(directory, "bin"), list(wrap)
        if not os.path.exists(self.bin):
            os.makedirs(self.bin)
            for tool in TOOLS.split():
                os.symlink(os.path.join(build, "warrenctl"), os.path.join(self.bin, tool))
        self.env = {**os.environ, "PATH": f"{self.bin}:{os.environ['PATH']}", "WARREN_CONFIG_FILE": str(conf),
                    **(env or {})}

    def run(self, tool, *args, exit_code=0):
        """Checks the exit code, unless that is None."""
        done = subprocess.run([*self.wrap, os.path.join(self.bin, tool), *map(str, args)], env=self.env,
                              capture_output=True, text=True, timeout=180, stdin=subprocess.DEVNULL)
        assert exit_code in (None, done.returncode), f"{args}: {done.returncode} {done.stdout} {done.stderr}"
        return done
