// Flux reconciles a file with Flux's apply library, against the cluster in KUBECONFIG.
//
//	flux diff FILE            prints what an apply would do to each object
//	flux apply FILE [FORMER]  applies, prunes what only FORMER has, and waits until all objects are healthy
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"time"

	"github.com/fluxcd/cli-utils/pkg/kstatus/polling"
	"github.com/fluxcd/pkg/ssa"
	"github.com/fluxcd/pkg/ssa/normalize"
	"github.com/fluxcd/pkg/ssa/utils"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const owner, ownerNamespace = "apps", "flux-system"

type objects = []*unstructured.Unstructured

func main() {
	if err := run(context.Background(), os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) < 2 || len(args) > 3 || (args[0] != "diff" && args[0] != "apply") {
		return errors.New("usage: flux diff FILE | flux apply FILE [FORMER]")
	}
	config, err := clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG"))
	if err != nil {
		return err
	}
	config.QPS = -1
	cluster, err := client.New(config, client.Options{})
	if err != nil {
		return err
	}
	poller := polling.NewStatusPoller(cluster, cluster.RESTMapper(), polling.Options{})
	manager := ssa.NewResourceManager(cluster, poller, ssa.Owner{Field: "kustomize-controller", Group: "kustomize.toolkit.fluxcd.io"})
	var files [2]objects
	for index, path := range args[1:] {
		if files[index], err = read(path); err != nil {
			return err
		}
	}
	manager.SetOwnerLabels(files[0], owner, ownerNamespace)
	if args[0] == "diff" {
		return diff(ctx, manager, files[0])
	}
	return apply(ctx, manager, files[0], files[1])
}

func read(path string) (objects, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	all, err := utils.ReadObjects(bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	return all, normalize.UnstructuredList(all)
}

func diff(ctx context.Context, manager *ssa.ResourceManager, wanted objects) error {
	for _, object := range wanted {
		change, live, merged, err := manager.Diff(ctx, object, ssa.DefaultDiffOptions())
		if err != nil {
			return err
		}
		fmt.Println(change)
		if live != nil && merged != nil {
			log.Printf("live:\n%swanted:\n%s", utils.ObjectToYAML(live), utils.ObjectToYAML(merged))
		}
	}
	return nil
}

func apply(ctx context.Context, manager *ssa.ResourceManager, wanted, former objects) error {
	options := ssa.DefaultApplyOptions()
	options.ForceSelector = map[string]string{"kustomize.toolkit.fluxcd.io/force": "enabled"}
	// Taking over kubectl's fields removes those that were added by hand.
	options.Cleanup.FieldManagers = []ssa.FieldManager{{Name: "kubectl", OperationType: metav1.ManagedFieldsOperationUpdate}}
	applied, err := manager.ApplyAllStaged(ctx, wanted, options)
	if err != nil {
		return err
	}
	stale := slices.DeleteFunc(former, func(object *unstructured.Unstructured) bool {
		_, isWanted := applied.ToMap()[utils.FmtUnstructured(object)]
		return isWanted
	})
	deletion := ssa.DefaultDeleteOptions()
	deletion.Inclusions = manager.GetOwnerLabels(owner, ownerNamespace)
	deleted, err := manager.DeleteAll(ctx, stale, deletion)
	if err != nil {
		return err
	}
	for _, change := range slices.Concat(applied.Entries, deleted.Entries) {
		fmt.Println(change.String())
	}
	wait := ssa.WaitOptions{Interval: time.Second, Timeout: 3 * time.Minute, FailFast: true}
	return errors.Join(manager.WaitForTermination(stale, wait), manager.Wait(wanted, wait))
}
