package main

import (
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/backends"
	"github.com/qiao-tx/qiao/cmd/qiao/internal/settings"
	"github.com/qiao-tx/qiao/server/config"
	"github.com/qiao-tx/qiao/server/daemon"
)

func newServerCommand() *cobra.Command {
	var file string
	var printConfig bool
	cmd := &cobra.Command{
		Use:   "server",
		Short: "Run a transaction coordinator",
		Long: `Run a transaction coordinator (TC).

One port serves Seata's protocol, over TCP and over gRPC, and HTTP (/health,
/version, /metrics). By default all state is in the data directory; a server that is
started on it again continues where the last one stopped, however that one ended.

Each setting is a flag, a key of a YAML file (--config) and an environment
variable. Flags override the environment, and the environment overrides the file.
Seata's own keys work for the settings that both have; see docs/configuration.md.

SIGTERM or an interrupt stops the server when the requests under way are done; a
second one stops it at once. No acknowledged step is lost in either case.`,
		Example: `  # for services on this machine
  qiao server --data /var/lib/qiao

  # for services on other machines, which have certificates of one authority (qiao cert)
  qiao server --data /var/lib/qiao --listen 0.0.0.0:8091 --advertise tc.internal \
    --tls-cert-file server.crt --tls-key-file server.key --tls-ca-file ca.crt --tls-client-certificates

  # the same without TLS, on a network that is trusted
  qiao server --data /var/lib/qiao --listen 0.0.0.0:8091 --insecure-listen --advertise tc.internal

  # listed in etcd, where services of Go and Java find it (docs/discovery.md)
  qiao server --data /var/lib/qiao --listen 0.0.0.0:8091 --insecure-listen \
    --registry-type etcd3 --registry-etcd3-server-addr http://etcd.internal:2379

  # the effective settings, and the source of each
  qiao server --config /etc/qiao.yaml --print-config`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			sources := config.Sources{File: file, Environ: os.Environ(), Flags: givenFlags(cmd.Flags())}
			loaded, err := config.Load(sources)
			if err != nil {
				return err
			}
			parts := daemon.Parts{OpenStore: backends.OpenStore, OpenRegistry: backends.OpenRegistry}
			logger, done, err := settings.Watch(cmd.Context(), sources, &loaded, &parts)
			if err != nil {
				return err
			}
			defer done()
			if printConfig {
				return loaded.Print(cmd.OutOrStdout())
			}
			for _, warning := range loaded.Warnings {
				logger.Warn(warning)
			}
			parts.Origin = loaded.Origin
			return daemon.Run(cmd.Context(), loaded.Config, logger, parts)
		},
	}
	addSettings(cmd.Flags(), &file)
	cmd.Flags().BoolVar(&printConfig, "print-config", false, "print the effective settings and the source of each, as a YAML file, and exit")
	return cmd
}

// addSettings adds a flag for each setting of a server, and one for the file.
func addSettings(flags *pflag.FlagSet, file *string) {
	flags.SortFlags = false
	defaults := config.Default()
	for _, s := range config.Settings(&defaults) {
		flag := flags.VarPF(s.Value, s.Flag(), "", s.Usage)
		if s.Type() == "bool" {
			flag.NoOptDefVal = "true"
		}
	}
	flags.StringVar(file, "config", "", "YAML file with settings (default $"+config.FileEnv+")")
}

// givenFlags are the texts of the flags on the command line.
func givenFlags(flags *pflag.FlagSet) map[string]string {
	given := make(map[string]string)
	flags.Visit(func(f *pflag.Flag) { given[f.Name] = f.Value.String() })
	return given
}
