package cli

import (
	"fmt"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/buildinfo"
	"github.com/lockfs/lockfs/cmd/internal/daemon"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

func versionCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:         "version",
		Short:       "print the version",
		Long:        "version prints the version of this binary. lockfs status shows that of the running daemon.",
		Example:     `  lockfs version --json`,
		Args:        argumentCount(0, 0, ""),
		Annotations: exitCodes("0   success"),
	}
	asJSON := jsonFlag(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		commit := buildinfo.Read()
		revision := commit.String()
		if *asJSON {
			return output.JSON(cmd.OutOrStdout(), struct {
				Version  string    `json:"version"`
				Revision string    `json:"revision,omitempty"`
				Date     time.Time `json:"date,omitzero"`
				Go       string    `json:"go"`
			}{daemon.Version, revision, commit.Time, runtime.Version()})
		}

		fmt.Fprintf(cmd.OutOrStdout(), "lockfs %s", daemon.Version)
		switch {
		case !commit.Time.IsZero():
			fmt.Fprintf(cmd.OutOrStdout(), " (%s, %s)", revision, commit.Time.Format(time.DateOnly))
		case revision != "":
			fmt.Fprintf(cmd.OutOrStdout(), " (%s)", revision)
		}
		fmt.Fprintf(cmd.OutOrStdout(), " %s\n", runtime.Version())
		return nil
	}
	return cmd
}
