"""kubectl autoscale: creates a HorizontalPodAutoscaler."""

import re

from knarr.client.resources import HORIZONTAL_POD_AUTOSCALERS
from knarr.codec import Quantity, QuantityError
from knarr.kubectl.command import Command
from knarr.kubectl.errors import CommandError
from knarr.kubectl.flags import Flag, Flags, Line
from knarr.kubectl.generators.objects import build_metadata, create_and_print, new_object
from knarr.kubectl.printers.output import DRY_RUN, PRINT, dry_run_mode
from knarr.kubectl.resource.builder import FILES, Item, for_each_object
from knarr.kubectl.resource.mutation import RECORD, SAVE_CONFIG, field_manager_flag
from knarr.kubectl.session import Object, Session


def _autoscale(session: Session, line: Line) -> None:
    flags = line.flags
    if flags.is_given("cpu-percent"):
        session.warn(
            "Flag --cpu-percent has been deprecated, Use --cpu with percentage or resource quantity format "
            "(e.g., '70%' for utilization or '500m' for milliCPU)."
        )
    if flags.max < 1:
        raise CommandError(f"--max=MAXPODS is required and must be at least 1, max: {flags.max}")
    if flags.max < flags.min:
        sizes = f"max: {flags.max}, min: {flags.min}"
        raise CommandError(f"--max=MAXPODS must be larger or equal to --min=MINPODS, {sizes}")
    if flags.cpu_percent > 0 and flags.cpu:
        raise CommandError("--cpu-percent and --cpu are mutually exclusive")
    metrics = _metric_specs(flags)

    def autoscale(item: Item) -> None:
        resource = item.place.served.resource
        if "scale" not in item.place.served.subresources:
            where = f"{resource.group}/{resource.version}, Resource={resource.plural}"
            why = f"could not find scale subresource for {where} in discovery information"
            raise CommandError(f"cannot autoscale a {resource.kind}: {why}")
        name = item.place.name
        spec: Object = {"scaleTargetRef": {"kind": resource.kind, "name": name, "apiVersion": resource.api_version}}
        spec |= {"minReplicas": flags.min} if flags.min > 0 else {}
        spec |= {"maxReplicas": flags.max} | ({"metrics": metrics} if metrics else {})
        status = {"desiredReplicas": 0, "currentMetrics": None}
        scaler = new_object(
            session, HORIZONTAL_POD_AUTOSCALERS, build_metadata(flags.name or name), spec=spec, status=status
        )
        create_and_print(
            session,
            HORIZONTAL_POD_AUTOSCALERS,
            scaler,
            done="created" if dry_run_mode(flags) == "client" else "autoscaled",
        )

    if not for_each_object(session, line, autoscale):
        raise CommandError("no objects passed to autoscale")


def _metric_specs(flags: Flags) -> list[Object]:
    wanted = [("cpu", f"{flags.cpu_percent}%" if flags.cpu_percent > 0 else flags.cpu), ("memory", flags.memory)]
    return [
        {"type": "Resource", "resource": {"name": name, "target": parse_metric_target(name, text)}}
        for name, text in wanted
        if text
    ]


def parse_metric_target(resource: str, text: str) -> Object:
    """Parse a metric target: a utilization (`70%`) or an average value (`500m`, `1Gi`). Bare numbers are millicores or
    MiB. Raises CommandError."""
    text = text.strip()
    if text.endswith("%"):
        percent = text.removesuffix("%")
        if not re.fullmatch(r"\+?\d+", percent):
            raise CommandError(f"invalid percentage value: {percent}")
        return {"type": "Utilization", "averageUtilization": int(percent)}
    if re.fullmatch(r"[+-]?(\d+\.?\d*|\.\d+)", text):
        text += "m" if resource == "cpu" else "Mi"
    try:
        return {"type": "AverageValue", "averageValue": str(Quantity(text))}
    except QuantityError:
        raise CommandError(f"invalid resource {resource} value: {text}") from None


COMMAND = Command(
    usage="(TYPE NAME | TYPE/NAME | -f FILE) --max=PODS [--min=PODS] [--cpu=70%] [flags]",
    help="Let the cluster choose the number of pods, by their load.",
    run=_autoscale,
    flags=(
        *PRINT,
        *FILES,
        DRY_RUN,
        SAVE_CONFIG,
        RECORD,
        field_manager_flag("kubectl-autoscale"),
        Flag("min", "The least number of pods. Negative: the server decides.", default=-1),
        Flag("max", "The greatest number of pods.", default=-1, required=True),
        Flag("cpu", "The load to aim for: a percentage of the pods' requests, or an amount such as 500m."),
        Flag("cpu-percent", "Deprecated: the same as --cpu, as a percentage.", default=-1),
        Flag("memory", "The use of memory to aim for: a percentage of the pods' requests, or an amount such as 1Gi."),
        Flag("name", "The name of the autoscaler. By default that of the object."),
    ),
)
