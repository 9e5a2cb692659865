package main

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/qiao-tx/qiao/samples/shop/databases"
	"github.com/qiao-tx/qiao/samples/shop/play"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

const shopCommand = "shop"

// newDemoCommand returns the "qiao demo" command. executable returns the path of the program that the demo starts for
// its coordinator and services.
func newDemoCommand(executable func() (string, error)) *cobra.Command {
	var cfg play.Crowd
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a sample shop, kill its processes, and check that the data is consistent",
		Long: `demo starts a coordinator and the four services of samples/shop as separate processes.
Each service has its own database. demo then places orders over HTTP, and each order
changes all four databases in one global transaction.

Meanwhile, items sell out and customers run out of money. Each service and the
coordinator are killed with kill -9 and restarted.

At the end, demo compares every response with the account balances and the stock. If
they agree, the last line is "consistent: yes". Otherwise it prints the differences and
"consistent: no", and exits with 1.`,
		Example: `  qiao demo
  qiao demo --orders 20000 --concurrency 128
  qiao demo --mysql 'root:secret@tcp(127.0.0.1:3306)/'`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := rejectZeroFlags(cmd, "orders", "concurrency"); err != nil {
				return err
			}
			program, err := executable()
			if err != nil {
				return err
			}
			cfg.Out = cmd.OutOrStdout()
			cfg.Programs = play.Programs{
				Coordinator: []string{program, childCommand, "server"},
				Go:          []string{program, childCommand, shopCommand},
			}
			return play.RunCrowd(cmd.Context(), cfg)
		},
	}
	flags := cmd.Flags()
	flags.IntVar(&cfg.Orders, "orders", 3000, "number of orders to place")
	flags.IntVar(&cfg.Customers, "concurrency", 32, "number of concurrent customers")
	flags.StringVar(&cfg.MySQL, "mysql", "", "`DSN` of a MySQL or MariaDB server to make the databases on, user:password@tcp(host:port)/ (default: SQLite files)")
	return cmd
}

// newShopCommand returns the hidden command that runs one of the demo's services.
func newShopCommand() *cobra.Command {
	return &cobra.Command{
		Use:                shopCommand,
		Short:              "Run a service of samples/shop",
		Hidden:             true,
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			err := service.Main(cmd.Context(), args, nil, map[string]service.Transport{"http": service.HTTP{}}, databases.Open)
			if errors.Is(err, service.ErrUsage) {
				return usageError{err}
			}
			return err
		},
	}
}
