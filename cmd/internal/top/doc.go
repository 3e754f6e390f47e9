// Package top is `lockfs top`: it shows the held locks and waiting requests of all hosts and
// refreshes every second. It only reads the listings below .lockfs.
//
//	.lockfs/held, waiting, hosts ──► sample ──► table (sorted, filtered) ──► screen, text or JSON
package top
