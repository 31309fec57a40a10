// The list of sleeping devices and MQTT devices.

import { h } from '../dom.js';
import { kindOf, named, readings, reports } from '../kinds.js';
import { labelled, short, since, status } from '../parts.js';
import { empty } from '../states.js';
import { moment, say } from '../text.js';
import { kindChips, listing } from '../page/lists.js';

/** @param {import('../main.js').View} view */
export default function devices(view) {
  const heads = /** @type {[string, string?][]} */ ([['Device', 'Name'], ['Status', 'Status'], ['Since'], ['Battery'], ['Last report'], ['Next report'], ['Gateway or broker'], ['Address']]);
  return listing(
    view,
    'devices',
    heads,
    (row, data) => {
      const [last, next] = reports(row, view);
      const { display_name: name, manufacturer, model, area } = row.About ?? {};
      return [
        named(view, kindOf(data, row.Name), row.Name, null, [name, [manufacturer, model].join(' ').trim(), area].filter(Boolean).join(' · ')),
        [status(row.Status), row.Reason && h('span', { class: 'help' }, row.Last ? say.missed(moment(Date.parse(row.Last), view.now())) : row.Reason)],
        since(row.Since, view.now(), row.Registered && row.Status !== 'passing'),
        labelled('battery', readings(row.Report).battery),
        labelled('last report', last),
        labelled('next', next),
        labelled('via', short(row.Gateway)),
        h('code', null, short(row.Address)),
      ];
    },
    empty(view, say.noDevices, 'lictor device add NAME'),
    kindChips(view),
  );
}
