// Package top implements `lockfs top`, which shows the held locks and waiting requests on all hosts
// and refreshes every second. It only reads the listings under .lockfs.
//
//	.lockfs/held, waiting, hosts ──► sample ──► table (sorted, filtered) ──► screen, text or JSON
package top
