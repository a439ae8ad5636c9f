/**
 * The list of services.
 *
 * @import { ServiceSummary } from "../lib/health.js"
 * @typedef {import("../components/status-list.js").StatusRow & { service: ServiceSummary }} Row
 */

import { heading } from "../components/controls.js";
import { tokenNeeded } from "../components/sign-in.js";
import { reason, tags } from "../components/status.js";
import { STATUS_COLUMN, statusList } from "../components/status-list.js";
import { table } from "../components/table.js";
import { ADDRESSES_INTERVAL_MS, mayBeAddress, readAddresses } from "../lib/addresses.js";
import { abridge, plural } from "../lib/format.js";
import {
  healthyShare,
  isDown,
  isInMaintenance,
  rank,
  SERVICE_HEALTH,
  serviceStatus,
  statusOf,
  withMaintenance,
} from "../lib/health.js";

/** @param {import("../lib/page.js").Page} page */
export function open(page) {
  /** @type {ServiceSummary[]} */
  let services = [];
  /** @type {Map<string | undefined, import("../lib/addresses.js").Address[]>} */
  let addresses = new Map();
  /** @type {Row[]} */
  let all = [];
  const update = () => {
    all = services
      .map((service) => ({
        key: service.Name,
        status: serviceStatus(service),
        label: SERVICE_HEALTH[serviceStatus(service)],
        isOutage: isDown(service),
        isPlanned: isInMaintenance(service),
        searchText: [
          service.Name,
          service.Tags,
          service.Nodes,
          addresses.get(service.Name)?.map((it) => it.address),
          isInMaintenance(service) ? "maintenance" : "",
        ]
          .join(" ")
          .toLowerCase(),
        service,
      }))
      .sort((a, b) => rank(statusOf(a.service.FailingCheck)) - rank(statusOf(b.service.FailingCheck)));
  };
  page.watch("health/services?nodes", async (/** @type {ServiceSummary[]} */ data) => {
    const isFailing = data.some((service) => service.InstancesCritical);
    services = withMaintenance(data, isFailing ? (await page.get("internal/ui/problems")).Checks : []);
    update();
  });
  let wantsAddresses = false;
  const addressLoop = page.poll(async () => {
    if (!wantsAddresses) return;
    addresses = Map.groupBy(await readAddresses(page), (it) => it.service);
    update();
  }, ADDRESSES_INTERVAL_MS);
  /** @type {import("../components/table.js").Column<Row>[]} */
  const columns = [
    STATUS_COLUMN,
    {
      title: "Service",
      width: "19%",
      name: (row) => row.key,
      slot: "name",
      cell: (row) => page.rowLink("services", row.key),
    },
    { title: "Healthy instances", width: "140px", slot: "aside", cell: (row) => healthyShare(row.service) },
    { title: "Tags", width: "16%", cell: (row) => tags(row.service.Tags.slice(0, 12)) },
    {
      title: "Reason",
      slot: "detail",
      cell: ({ service }) => reason(service.FailingCheck, abridge(service.FailingNodes ?? [], 2)),
    },
  ];
  const draw = (/** @type {Row[]} */ rows) => table({ label: "Services", rows, columns, key: (row) => row.key });
  const placeholder = "Search by name, tag, node or address";
  const list = statusList(page, { things: "services", placeholder, statuses: SERVICE_HEALTH }, draw);
  return () => {
    const wanted = wantsAddresses;
    wantsAddresses = mayBeAddress(page.route.query.filter);
    if (wantsAddresses && !wanted) addressLoop.refresh();
    return [
      heading("Services", plural(all.length, "service")),
      !all.length && page.isFiltered ? tokenNeeded() : list(all),
    ];
  };
}
